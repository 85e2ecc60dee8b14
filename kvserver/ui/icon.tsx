import type { Severity } from "../../cluster/admin/apiTypes.js";

const circle = "M12 2a10 10 0 1 0 0 20 10 10 0 0 0 0-20Z";

/** Each state has its own shape, so that color is never the only signal. */
export const iconPaths = {
  ok: `${circle}M7.5 12.5l3 3 6-6.5`,
  notice: `${circle}M12 11v5.5M12 7.5v.1`,
  warning: "M12 3 22.5 21h-21ZM12 10v4.5M12 17.7v.1",
  critical: "M8 2h8l6 6v8l-6 6H8l-6-6V8ZM9 9l6 6M15 9l-6 6",
  check: "M5 12.5l4.5 4.5L19 7",
  cross: "M6 6l12 12M18 6 6 18",
  unknown: "M8 8.5a4 4 0 1 1 6 3.5c-1.3.8-2 1.5-2 3M12 19.5v.1",
  folder: "M3 5h6l2.5 3H21v11H3Z",
  key: "M6 3h8l5 5v13H6ZM14 3v5h5",
  logo: "M12 2.5a3 3 0 1 0 0 6 3 3 0 0 0 0-6ZM5 15a3 3 0 1 0 0 6 3 3 0 0 0 0-6ZM19 15a3 3 0 1 0 0 6 3 3 0 0 0 0-6ZM10.5 8.2l-4 7M13.5 8.2l4 7M8 18h8",
};

export const severityNames: Readonly<Record<Severity, string>> = {
  ok: "OK",
  notice: "Notice",
  warning: "Warning",
  critical: "Critical",
};

interface IconProps {
  readonly name: keyof typeof iconPaths;
  /** Omit it if the text next to the icon says the same. */
  readonly label?: string;
}

export function Icon({ name, label }: IconProps) {
  const meaning = label ? ({ role: "img", "aria-label": label } as const) : { "aria-hidden": true };
  return (
    <svg class={`icon icon-${name}`} viewBox="0 0 24 24" {...meaning}>
      <path d={iconPaths[name]} />
    </svg>
  );
}
