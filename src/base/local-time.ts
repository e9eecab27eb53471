// Times that people read are in the local time zone, so the date must be local too.

/** Formats the local date of a Unix time in milliseconds, such as `2026-03-09`. */
export function formatLocalDate(at: number): string {
  return new Date(at - new Date(at).getTimezoneOffset() * 60_000).toISOString().slice(0, 10)
}

/** Formats the local time of day, preceded by the date if that differs from the date of `now`. */
export function formatLocalTime(at: number, now?: number): string {
  const [date, time] = [formatLocalDate(at), new Date(at).toTimeString().slice(0, 8)]
  return now !== undefined && date === formatLocalDate(now) ? time : `${date} ${time}`
}
