/** Recognises HTML whose colours say nothing: dark grey on white, as many mail clients write by default. */

/** A larger document is a designed one, and is not examined. */
const ELEMENTS_MAX = 500;

/** Limits of a dark grey, on channels from 0 to 255. */
const CHANNEL_MAX = 140;
const SPREAD_MAX = 40;

const NO_BACKGROUND = ["rgba(0, 0, 0, 0)", "rgb(255, 255, 255)"];

/** The frame's style sheet could not override these. */
const FORCED_COLOUR = /(color|background)[^;}"]{0,80}!\s*important/i;

function isDarkGrey(colour: string): boolean {
  const channels = /^rgb\((\d+), (\d+), (\d+)\)$/.exec(colour)?.slice(1).map(Number);
  if (!channels) return false;
  const brightest = Math.max(...channels);
  return brightest <= CHANNEL_MAX && brightest - Math.min(...channels) <= SPREAD_MAX;
}

/** True if `body`, which is displayed on white, loses nothing in the theme's colours. Pictures may need the white. */
export function hasNeutralColours(body: HTMLElement): boolean {
  const elements = body.querySelectorAll(":not(style, summary)");
  if (elements.length > ELEMENTS_MAX || body.querySelector("img") || FORCED_COLOUR.test(body.outerHTML)) return false;
  return [body, ...elements].every((element) => {
    const { color, backgroundColor, backgroundImage } = getComputedStyle(element);
    const isTextNeutral = isDarkGrey(color) || element.closest("a[href]") !== null;
    return isTextNeutral && NO_BACKGROUND.includes(backgroundColor) && backgroundImage === "none";
  });
}
