/**
 * The number of the last message from each sender. Servers receive messages in different orders, so only a vector
 * clock means the same on all of them. As a string, it looks like `1f0c77a9:12,9be5d02e:7`.
 */
export type VectorClock = ReadonlyMap<string, number>

/** Shortens a server ID, because a clock is sent to clients with every event. */
export function senderName(uid: string): string {
  return uid.slice(0, 8)
}

export function formatClock(clock: Iterable<readonly [string, number]>): string {
  return Array.from(clock, ([sender, number]) => `${sender}:${number}`).join()
}

/** Skips invalid entries, because a client can send any string. */
export function parseClock(text: string): Map<string, number> {
  const clock = new Map<string, number>()
  for (const [, sender, number] of text.matchAll(/(?:^|,)(~?[\da-f]{8}):(\d{1,15})(?=,|$)/g)) {
    clock.set(sender as string, Number(number))
  }
  return clock
}

/** The highest number of each sender. */
export function mergeClocks(...clocks: readonly VectorClock[]): Map<string, number> {
  const merged = new Map<string, number>()
  for (const clock of clocks) {
    for (const [sender, number] of clock) merged.set(sender, Math.max(number, merged.get(sender) ?? 0))
  }
  return merged
}

export function includes(clock: VectorClock, message: { readonly sender: string; readonly number: number }): boolean {
  return message.number <= (clock.get(message.sender) ?? 0)
}
