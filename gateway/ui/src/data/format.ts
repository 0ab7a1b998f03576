/** Values as text for people. */

export const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const ROUNDING = 1024 / 1023.5; // a value that would be shown as 1024 gets the next unit

export function formatBytes(bytes: number): string {
  const power = Math.min(UNITS.length - 1, Math.floor(Math.log2(Math.max(1, bytes * ROUNDING)) / 10));
  const value = bytes / 1024 ** power;
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)} ${UNITS[power]}`;
}

/** For the value of a key, which may be a bare number of bytes. */
export function formatSize(size: string): string {
  return /^\d+$/.test(size) ? formatBytes(Number(size)) : size.replace(/^([\d.]+)(?=[A-Za-z])/, "$1 ");
}

export function formatPercent(percent: number): string {
  return `${percent.toFixed(percent < 10 ? 1 : 0)} %`;
}

/** Each of these locales has abbreviations only for the zones near it, and writes the other zones as "GMT+1". */
const ZONE_FORMATS = ["en-US", "en-GB"].map((locale) => new Intl.DateTimeFormat(locale, { timeZoneName: "short" }));

function zoneOf(date: Date): string {
  const names = ZONE_FORMATS.map((one) => one.formatToParts(date).find(({ type }) => type === "timeZoneName")?.value);
  return names.find((name) => !/\d/.test(name ?? "")) ?? names[0] ?? "";
}

/**
 * Writes "2027/01/01 21:35 CET" in the local zone, as the command line does. Only logs need `withSeconds`. The API
 * writes "never" as null or as the year 1.
 */
export function formatTime(text: string | null | undefined, withSeconds = false): string {
  const date = new Date(text ?? "");
  if (!(date.getTime() > 0)) {
    return "never";
  }
  const join = (parts: number[], mark: string): string => parts.map((part) => `${part}`.padStart(2, "0")).join(mark);
  const clock = [date.getHours(), date.getMinutes(), ...(withSeconds ? [date.getSeconds()] : [])];
  return `${join([date.getFullYear(), date.getMonth() + 1, date.getDate()], "/")} ${join(clock, ":")} ${zoneOf(date)}`;
}

/** For screens that also show the server's sentences, whose times are in UTC. */
export function formatUtc(text: string | null | undefined, withSeconds = false): string {
  const date = new Date(text ?? "");
  if (!(date.getTime() > 0)) {
    return "never";
  }
  const [day = "", clock = ""] = date.toISOString().split("T");
  return `${day.replaceAll("-", "/")} ${clock.slice(0, withSeconds ? 8 : 5)} UTC`;
}

export function formatDuration(seconds: number): string {
  if (seconds < 120) {
    return `${Math.round(seconds)} s`;
  }
  if (seconds < 7200) {
    return `${Math.round(seconds / 60)} min`;
  }
  return seconds < 72 * 3600 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86400)} days`;
}

/** Rounded down, as the server and the command line do. */
export function formatShare(used: number, total: number): string {
  return total > 0 ? `${Math.floor((100 * used) / total)} %` : "–";
}

/** The space of a storage pool. */
export function formatSpace(used: number, total: number, fullInSeconds = 0): string {
  const forecast = fullInSeconds > 0 ? `, full in about ${formatDuration(fullInSeconds)}` : "";
  return `${formatBytes(used)} of ${formatBytes(total)} (${formatShare(used, total)})${forecast}`;
}

export function plural(count: number, noun: string): string {
  return `${count.toLocaleString()} ${noun}${count === 1 ? "" : "s"}`;
}

export const MACHINE = "virtual-machine";

/** The type of an instance or image, as people say it. */
export function typeName(type: string): string {
  return type === MACHINE ? "Virtual machine" : "Container";
}

/** Shortens a fingerprint, and leaves other names unchanged. */
export function shortName(name: string): string {
  return /^[0-9a-f]{64}$/.test(name) ? name.slice(0, 12) : name;
}

/** Decodes a name in a URL. Events that earlier versions stored have unescaped names, such as "at-90%". */
export function decodeName(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** Turns "/1.0/instances/c1?project=a" into "instances/c1". */
export function formatSource(url: string): string {
  return url
    .replace(/^\/1\.0\/?|\?.*/g, "")
    .split("/")
    .map((part) => shortName(decodeName(part)))
    .join("/");
}

/** Quotes a word for a POSIX shell. */
export function shellWord(word: string): string {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replace(/'/g, "'\\''")}'`;
}

/** A template tag that quotes each value for a POSIX shell. */
export function command(parts: TemplateStringsArray, ...values: string[]): string {
  return "covey " + parts.reduce((text, part, index) => text + shellWord(values[index - 1] ?? "") + part);
}

/** Encodes a join or trust token as the command-line clients do. */
export function encodeToken(nameField: string, name: string, metadata: Record<string, unknown> | null): string {
  const { fingerprint, addresses, secret, expiresAt = "0001-01-01T00:00:00Z" } = metadata ?? {};
  const json = JSON.stringify({ [nameField]: name, fingerprint, addresses, secret, expires_at: expiresAt });
  return btoa(String.fromCharCode(...new TextEncoder().encode(json)));
}

export function capitalize(text: string): string {
  return text.replace(/^./, (letter) => letter.toUpperCase());
}

/** A lifecycle event in words, such as "Instance started: instances/web". */
export function formatEvent(action: string, source: string): string {
  const object = formatSource(source);
  if (action === "cluster-member-healed") {
    return `${object.replace("cluster/members/", "")} was failed over`;
  }
  return [capitalize(action.replaceAll("-", " ").replace(" acl ", " ACL ")), object].filter(Boolean).join(": ");
}
