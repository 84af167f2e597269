/** Line icons with a uniform stroke width. */
const PATHS = {
  inbox: "M4 5h16v14H4zM4 14h5l1 2h4l1-2h5",
  archive: "M4 5h16v4H4zM5.5 9v10h13V9M10 13h4",
  trash: "M5 7h14M9 7V4.5h6V7M7 7l1 12.5h8L17 7M10.5 10.5v5.5M13.5 10.5v5.5",
  junk: "M12 4a8 8 0 100 16 8 8 0 000-16zM6.4 6.4l11.2 11.2",
  label: "M4 6.5h12l4.5 5.5-4.5 5.5H4z",
  colour: "M7.5 15.5L12 4.5l4.5 11M9 12h6M5 19.5h14",
  textSize: "M9 6h11M14.5 6v13M4 12h6M7 12v7",
  folder: "M4 6h6l2 2.5h8V18.5H4z",
  sent: "M20 4L10.5 13.5M20 4l-6 16-3.5-6.5L4 10z",
  drafts: "M5 19l1-4L16.5 4.5l3 3L9 18zM14.5 6.5l3 3",
  star: "M12 4l2.4 5 5.6.7-4.1 3.8 1.1 5.5-5-2.7-5 2.7 1.1-5.5L4 9.7 9.6 9z",
  reply: "M10 6l-6 5.5 6 5.5v-3.5c5 0 8 1 10 4.5-.5-5.5-3.5-8.5-10-8.5z",
  replyAll: "M8 6l-5 5.5L8 17M13 6l-6 5.5 6 5.5v-3.5c4 0 6.5 1 8 4.5-.3-5.5-3-8.5-8-8.5z",
  forward: "M14 6l6 5.5-6 5.5v-3.5c-5 0-8 1-10 4.5.5-5.5 3.5-8.5 10-8.5z",
  clip: "M18.5 11l-7 7a4 4 0 01-5.7-5.7l7.5-7.5a2.7 2.7 0 013.8 3.8l-7.3 7.3a1.3 1.3 0 01-1.9-1.9L14.5 7.5",
  search: "M10.5 4.5a6 6 0 100 12 6 6 0 000-12zM15 15l5 5",
  settings: "M4 7h9M17 7h3M4 17h3M11 17h9M15 5v4M9 15v4",
  filter: "M4.5 5.5h15L14 12.5V19l-4-2v-4.5z",
  sort: "M4 7h16M4 12h11M4 17h6",
  up: "M6 14.5l6-6 6 6",
  down: "M6 9.5l6 6 6-6",
  menu: "M4 7h16M4 12h16M4 17h16",
  back: "M14.5 5.5L8 12l6.5 6.5",
  close: "M6 6l12 12M18 6L6 18",
  more: "M6 12h.01M12 12h.01M18 12h.01",
  check: "M5 12.5l4.5 4.5L19 7.5",
  plus: "M12 5v14M5 12h14",
  download: "M12 4v11M7.5 11l4.5 4.5 4.5-4.5M5 19.5h14",
  unread: "M4 6h16v12.5H4zM4 7l8 6 8-6",
  read: "M4 10l8-5.5L20 10v9H4zM4 10.5l8 5 8-5",
  move: "M4 6h6l2 2.5h8V18.5H4zM9 13.5h6M12.5 11l2.5 2.5-2.5 2.5",
  file: "M6.5 4h7.5l4 4v12H6.5zM13.5 4v4.5H18",
  filePlus: "M6.5 4h7.5l4 4v12H6.5zM13.5 4v4.5H18M9.5 14.5h5.5M12.2 11.8v5.4",
  list: "M9 7h11M9 12h11M9 17h11M5 7h.01M5 12h.01M5 17h.01",
  numbers: "M10 7h10M10 12h10M10 17h10M4.5 6L6 5.2V9M4.5 14.5c1.5-1 2.3 0 1.5 1.2L4.5 18h2.2",
  quote: "M5 6v12M9 8h11M9 12h11M9 16h7",
  link: "M10 14a3.5 3.5 0 005 0l3.5-3.5a3.5 3.5 0 00-5-5L12 7M14 10a3.5 3.5 0 00-5 0L5.5 13.5a3.5 3.5 0 005 5L12 17",
  flagged: "M12 4l2.4 5 5.6.7-4.1 3.8 1.1 5.5-5-2.7-5 2.7 1.1-5.5L4 9.7 9.6 9z",
  important: "M5 5h11l4 7-4 7H5l4-7z",
  print: "M7 9V4h10v5M7 16.5H4V9h16v7.5h-3M7 13.5h10V20H7z",
  code: "M9 7l-5 5 5 5M15 7l5 5-5 5",
  image: "M4 5h16v14H4zM4 16l5-5 4 4 2.5-2.5L20 17M15.5 9h.01",
  table: "M4 5h16v14H4zM4 10h16M4 14.5h16M10 5v14",
  document: "M6.5 4h7.5l4 4v12H6.5zM13.5 4v4.5H18M9.5 13h5.5M9.5 16h5.5",
  calendar: "M4.5 6h15v13.5h-15zM4.5 10h15M8.5 4v4M15.5 4v4",
  warning: "M12 4.5L21 19.5H3zM12 10v4.5M12 17h.01",
  clock: "M12 4a8 8 0 100 16 8 8 0 000-16zM12 8v4.5l3 1.5",
  expand: "M14 5h5v5M19 5l-5.5 5.5M10 19H5v-5M5 19l5.5-5.5",
  shrink: "M19 10h-5V5M14 10l5.5-5.5M5 14h5v5M10 14l-5.5 5.5",
  shared:
    "M7 10a2 2 0 100 4 2 2 0 000-4zM17 5a2 2 0 100 4 2 2 0 000-4zM17 15a2 2 0 100 4 2 2 0 000-4zM9 11l6-3M9 13l6 3",
  people: "M9 5a3 3 0 100 6 3 3 0 000-6zM3 19a6 5 0 0112 0M15 5a3 3 0 010 6M17 14.3a6 5 0 014 4.7",
  minus: "M6 18h12",
  next: "M9.5 5.5L16 12l-6.5 6.5",
  all: "M4 6h16v12.5H4zM4 7l8 6 8-6",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name, isFilled = false }: { name: IconName; isFilled?: boolean }) {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true" fill={isFilled ? "currentColor" : "none"}>
      <path d={PATHS[name]} />
    </svg>
  );
}

export interface IconButtonProps {
  icon: IconName;
  label: string;
  /** Visible text: the label, or a part of it. */
  caption?: string | undefined;
  shortcut?: string;
  isFilled?: boolean;
  isPressed?: boolean;
  disabled?: boolean;
  class?: string;
  onClick: (event: MouseEvent) => void;
}

/** Button with an icon. Its label is used by screen readers and as the tooltip. */
export function IconButton({
  icon,
  label,
  caption,
  shortcut,
  isFilled,
  isPressed,
  class: style,
  ...rest
}: IconButtonProps) {
  return (
    <button
      type="button"
      class={`${caption ? "quiet action" : "icon-button"} ${style ?? ""}`}
      aria-label={label}
      aria-pressed={isPressed}
      title={shortcut ? `${label} (${shortcut})` : label}
      {...rest}
    >
      <Icon name={icon} isFilled={isFilled ?? false} />
      {caption && <span>{caption}</span>}
    </button>
  );
}
