// The entry point: connects the modules and starts the page.

import {Chart} from "./cluster/chart.js";
import {onStatus, onStatusFailure, watchCluster} from "./cluster/status.js";
import {trashView, watchTrash, openTrash} from "./history/trash.js";
import {replaceUrl} from "./common/dialogs.js";
import {byId} from "./common/dom.js";
import {addEntryActions} from "./files/entry_actions.js";
import {startEvents} from "./api/events.js";
import {startFeed} from "./cluster/event_feed.js";
import {openPath, startFileBrowser} from "./files/file_browser.js";
import {formatByteRate, formatDuration, formatRate} from "./common/format.js";
import {startShortcuts} from "./common/keyboard_shortcuts.js";
import {initialDirectory} from "./account/login.js";
import {versionsSection} from "./history/versions.js";
import {clearMembers, showMembers} from "./cluster/members.js";
import {startMenus} from "./common/menus.js";
import {addNewTextFileButton} from "./files/new_text_file.js";
import {addPanelSection} from "./files/details_panel.js";
import {previewSection} from "./viewer/preview.js";
import {openPointInTime, pointInTimeView, historyLinksSection} from "./history/point_in_time.js";
import {quotaSection} from "./admin/directory_quota.js";
import {addAdministration} from "./admin/section.js";
import {lifecycleSection} from "./admin/lifecycle.js";
import {quantile, Rates} from "./cluster/rates.js";
import {homeDirectory, hasRoleAnywhere} from "./api/permissions.js";
import {openShares, sharesView} from "./admin/shares.js";
import {addShareAction} from "./admin/share_dialog.js";
import {showStandbyState} from "./cluster/replication.js";
import {offerToResumeUploads, startUploads} from "./uploads/controller.js";
import {addView, pathUrl, startViews} from "./common/views.js";

const rates = new Rates();
const charts = byId("charts");
const requestChart = new Chart(charts, "Requests", ["read", "write"], formatRate);
const throughputChart = new Chart(charts, "Throughput", ["out", "in"], formatByteRate);
const readLatencyChart = new Chart(charts, "Read latency", ["p50", "p99"], formatDuration);
const writeLatencyChart = new Chart(charts, "Write latency", ["p50", "p99"], formatDuration);

onStatus(showMembers);
onStatus(showStandbyState);
onStatus(status => {
  const now = rates.since(status.members, performance.now());
  if (!now) return;
  requestChart.push(now.reads, now.writes);
  throughputChart.push(now.bytesOut, now.bytesIn);
  readLatencyChart.push(quantile(now.readTimes, 0.5), quantile(now.readTimes, 0.99));
  writeLatencyChart.push(quantile(now.writeTimes, 0.5), quantile(now.writeTimes, 0.99));
});
onStatusFailure(() => {
  clearMembers();
  for (const chart of [requestChart, throughputChart, readLatencyChart, writeLatencyChart]) chart.push(null, null);
});

startShortcuts();
startMenus();
addShareAction();
addEntryActions();
watchCluster();
startUploads();
startFeed();
watchTrash();
addView("files", "Files", byId("files-view"), path => openPath(path === "/" ? homeDirectory() : path));
addView("deleted", "Trash", trashView, openTrash);
addView("past", "History", pointInTimeView, openPointInTime);
addPanelSection(quotaSection);
addPanelSection(lifecycleSection);
addPanelSection(previewSection);
addPanelSection(historyLinksSection);
addPanelSection(versionsSection);
const initialPath = await initialDirectory();
if (hasRoleAnywhere("writer")) addView("shared", "Shared", sharesView, openShares);
addAdministration();
addNewTextFileButton();
startFileBrowser();
if (!location.hash) replaceUrl(pathUrl(initialPath));
startViews();
startEvents(initialPath);
offerToResumeUploads();
