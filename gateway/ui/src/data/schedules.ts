/** The cron expressions that the editor of schedules has controls for. */

export const WEEKDAYS = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
/** The server chooses the time of these, so that not all objects are due at once. */
export const ALIASES: Record<string, string> = {
  "@hourly": "Hourly",
  "@daily": "Daily",
  "@weekly": "Weekly",
  "@monthly": "Monthly",
  "@never": "Never",
};
/** Others would not divide an hour evenly. */
export const INTERVALS = ["1", "2", "5", "10", "15", "20", "30"];

export interface Schedule {
  /** Empty, an alias, "minutes", "daily", "weekly" or "cron". */
  kind: string;
  minutes: string;
  /** HH:MM */
  time: string;
  weekday: string;
  cron: string;
}

export function parseSchedule(cron: string): Schedule {
  const schedule = { kind: cron, minutes: "15", time: "02:00", weekday: "0", cron };
  if (cron === "" || Object.hasOwn(ALIASES, cron)) {
    return schedule;
  }
  const [isInterval, minutes = "1"] = /^\*(?:\/(\d+))? \* \* \* \*$/.exec(cron) ?? [];
  if (isInterval && INTERVALS.includes(minutes)) {
    return { ...schedule, kind: "minutes", minutes };
  }
  const [, minute, hour, weekday] = /^([0-5]?\d) ([01]?\d|2[0-3]) \* \* ([0-6*])$/.exec(cron) ?? [];
  if (!minute || !hour || !weekday) {
    return { ...schedule, kind: "cron" };
  }
  const time = `${hour.padStart(2, "0")}:${minute.padStart(2, "0")}`;
  return weekday === "*" ? { ...schedule, kind: "daily", time } : { ...schedule, kind: "weekly", time, weekday };
}

export function formatSchedule({ kind, minutes, time, weekday, cron }: Schedule): string {
  const [hour = 0, minute = 0] = time.split(":").map(Number);
  const expressions: Record<string, string> = {
    minutes: `*/${minutes} * * * *`,
    daily: `${minute} ${hour} * * *`,
    weekly: `${minute} ${hour} * * ${weekday}`,
    cron,
  };
  return expressions[kind] ?? kind;
}

export function describeInterval(minutes: string): string {
  return minutes === "1" ? "Every minute" : `Every ${minutes} minutes`;
}

/** The times beside it are those of the browser. */
export function describeSchedule(cron: string): string {
  const { kind, minutes, time, weekday } = parseSchedule(cron);
  const texts: Record<string, string> = {
    ...ALIASES,
    minutes: describeInterval(minutes),
    daily: `Daily at ${time}, cluster time`,
    weekly: `${WEEKDAYS[Number(weekday)]}s at ${time}, cluster time`,
  };
  return texts[kind] ?? cron.replace(/^@within (.+)/, "Within $1 of a change");
}
