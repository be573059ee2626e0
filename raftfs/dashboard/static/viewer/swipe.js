// Swipes to the left and to the right.

const FAR_PX = 60;

/** Return true if an element, or one around it up to `box`, scrolls sideways: then a swipe does that. */
const scrolls = (element, box) => element.scrollWidth > element.clientWidth + 1 || (element !== box && scrolls(element.parentElement, box));

/** Call `step` with 1 after a swipe to the left in `box`, and with -1 after one to the right. */
export function startSwiping(box, step) {
  let from = null;
  box.addEventListener("touchstart", ({touches, target}) => {
    from = touches.length === 1 && visualViewport.scale < 1.05 && !scrolls(target, box) ? touches[0] : null;
  }, {passive: true});
  box.addEventListener("touchend", ({changedTouches: [to]}) => {
    if (!from) return;
    const x = to.clientX - from.clientX, y = to.clientY - from.clientY;
    from = null;
    if (Math.abs(x) > FAR_PX && Math.abs(x) > 2 * Math.abs(y)) step(x < 0 ? 1 : -1);
  });
}
