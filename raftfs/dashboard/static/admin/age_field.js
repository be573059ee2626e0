// A form field for a duration, as a number and a unit.

import {make} from "../common/dom.js";
import {labelled} from "../common/tables.js";
import {AGE_UNITS, ageUnit} from "./lifecycle_rules.js";

/** Create the fields for an age. `attributes` are those of the number. `seconds()` returns null if it is empty. */
export function ageField(label, seconds, attributes) {
  const [, initial] = ageUnit(seconds ?? 0);
  const number = make("input", {type: "number", min: 1, value: Number.isFinite(seconds) ? seconds / initial : null, ...attributes});
  const unit = make("select", {"aria-label": `${label} (unit)`},
    AGE_UNITS.map(([name, length]) => make("option", {value: length, selected: length === initial}, `${name}s`)));
  return {
    element: make("div", {class: "age"}, labelled(label, number), unit),
    seconds: () => number.value ? Math.round(number.value * unit.value) : null,
  };
}
