"""Scripts that find layout defects in a page."""

OVERFLOW_PIXELS = (
    "const view = document.querySelector('.view:not([hidden])');"
    "return view.offsetLeft + view.scrollWidth - document.documentElement.clientWidth"
)
OVERFLOWING = """
return [...document.querySelectorAll('main, .view, .panel, dialog[open], .top, figcaption')]
  .filter(each => each.checkVisibility() && each.scrollWidth > each.clientWidth + 1)
  .map(each => each.className || each.id);
"""
TOO_SMALL_TARGETS = """
return [...document.querySelectorAll('button, .button, nav a, select, input:not([type=checkbox])')].filter(each => {
  const {width, height} = each.getBoundingClientRect();
  return each.checkVisibility() && width > 2 && (height < 30 || width < 30);
}).map(each => each.outerHTML);
"""
