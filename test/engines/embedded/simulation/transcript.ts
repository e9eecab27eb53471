import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import { describeMessage } from './notation.ts'

/** The messages that nodes repeat on a timer. */
const PERIODIC = new Set(['append', 'appended', 'hello', 'vote-request', 'vote'])

/**
 * - `all`: every message and event, except for a hello that repeats the previous one.
 * - `news`: no heartbeats, and no other periodic message that repeats the previous one of its kind on its connection.
 * - `outcomes`: no messages or changes of leader, but what clients and operators see.
 */
type Detail = 'all' | 'news' | 'outcomes'

interface Line {
  readonly from: string
  /** Empty for an event. */
  readonly to: string[]
  readonly text: string
  count: number
}

/** Collects the output of a scenario's commands. */
export class Transcript {
  detail: Detail = 'all'
  readonly #lines: Line[] = []
  /** What the last message said, by sender, receiver and kind. */
  readonly #said = new Map<string, string>()

  message(from: string, to: string, message: ReplicaMessage, isDelayed: boolean): void {
    const isRepeated = this.#isRepeated(`${from} ${to} ${message.kind}`, message)
    if (this.detail === 'outcomes' || (isRepeated && (this.detail === 'news' || message.kind === 'hello'))) return

    const text = describeMessage(message) + (isDelayed ? ' (delayed)' : '')
    const last = this.#lines.at(-1)
    const isSame = last?.from === from && last.text === text
    if (isSame && last.to.join() === to) last.count++
    else if (isSame && last.count === 1 && !last.to.includes(to)) last.to.push(to)
    else this.#lines.push({ from, to: [to], text, count: 1 })
  }

  /** Nothing on a new connection is a repetition. */
  connected(from: string, to: string): void {
    for (const kind of PERIODIC) this.#said.delete(`${from} ${to} ${kind}`)
  }

  event(node: string, text: string, isRoutine: boolean): void {
    if (!isRoutine || this.detail !== 'outcomes') this.#lines.push({ from: node, to: [], text, count: 1 })
  }

  /** Returns the lines since the last call. */
  take(): string[] {
    // Each command shows its first attempt at an election, even if it fails like the last one.
    for (const key of this.#said.keys()) if (key.includes(' vote')) this.#said.delete(key)

    const lines = this.#lines.splice(0)
    const route = ({ from, to }: Line): string => `${from} -> ${to.sort().join(',')}`
    const width = Math.max(0, ...lines.map((line) => route(line).length))
    return lines.map((line) => {
      if (line.to.length === 0) return `${line.from}: ${line.text}`
      return `${route(line).padEnd(width)}  ${line.text}${line.count > 1 ? ` (${line.count} times)` : ''}`
    })
  }

  #isRepeated(key: string, message: ReplicaMessage): boolean {
    if (!PERIODIC.has(message.kind)) return false

    // A heartbeat repeats the append that brought the follower to the same position.
    const entries = message.kind === 'append' ? message.entries : []
    const gist = describeMessage(
      message.kind === 'append'
        ? { ...message, previous: entries.at(-1)?.version ?? message.previous, entries: [], canWait: false }
        : message,
    )
    const isRepeated = entries.length === 0 && this.#said.get(key) === gist
    this.#said.set(key, gist)
    return isRepeated
  }
}
