// The control that shows the detected encoding of a text file, and lets the user choose another one.

import {make} from "../common/dom.js";
import {describeEncoding, ENCODINGS} from "./encodings.js";

export class EncodingPicker {
  #automatic = make("option", {value: ""}, "Automatic");
  #select = make("select", {}, this.#automatic,
    Object.entries(ENCODINGS).map(([name, script]) => make("option", {value: name.toLowerCase()}, `${name} (${script})`)));

  element = make("label", {class: "encoding"}, "Encoding", this.#select);

  /** `changed` is called when the user chooses an encoding. */
  constructor(changed) { this.#select.addEventListener("change", changed); }

  /** The chosen encoding, or "" if it is detected. */
  get chosen() { return this.#select.value; }
  set chosen(encoding) { this.#select.value = encoding; }

  set disabled(isDisabled) { this.#select.disabled = isDisabled; }

  /** Name the encoding of `decoded`, a result of `decode`, if it was detected. */
  showDetected(decoded) {
    this.#automatic.textContent = decoded && !this.chosen ? `Automatic (${describeEncoding(decoded)})` : "Automatic";
  }
}
