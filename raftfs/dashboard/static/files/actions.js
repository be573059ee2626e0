// Actions on the entries of the list. Other modules add to them.

const actions = [];

/** Add an action: {label, icon, applies(entries), run(entries), inRow, key}. Entries are as the API lists them. The action is
 *  offered while `applies` returns true for the selected ones. `icon`: a symbol of index.html; `inRow`: each row has a button
 *  for the action, too; `key`: the key that runs it. */
export const addAction = action => actions.push(action);

/** Return the actions for these entries. */
export const actionsFor = entries => entries.length ? actions.filter(action => action.applies(entries)) : [];
