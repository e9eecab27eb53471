import type { Random } from './random.ts'

/** A connection between two nodes. Each side sees it open and close at a different time. */
interface Link {
  readonly ends: readonly [string, string]
  up: boolean
  readonly seenUp: Set<string>
  /** Messages that arrived before the receiver noticed the link. */
  readonly early: Map<string, (() => void)[]>
  /** When the last message in each direction arrives. Later ones must not overtake it. */
  readonly arrival: Map<string, number>
}

/** Simulated time in milliseconds. */
interface Timeline {
  readonly now: number
  /** Runs a function after a delay in milliseconds. */
  at(delay: number, run: () => void): void
}

/** The nodes at the ends of simulated links. */
export interface LinksHost {
  readonly random: Random
  readonly timeline: Timeline
  /** Maximum message latency, in ms. Default 400. */
  readonly latency?: number | undefined
  /** Maximum delay before a node notices a closed connection, in ms. Default 100. */
  readonly notice?: number | undefined
  /** The running nodes. */
  names(): string[]
  /**
   * Returns a function that runs an event in the current process of a node, if that is still running by then. Undefined
   * if the node is not running.
   */
  atEnd(name: string): ((run: (event: LinkEvent) => void) => void) | undefined
}

/** Notifies a node of a link. */
export interface LinkEvent {
  up(peer: string): void
  down(peer: string): void
}

/** The connections of a simulated cluster. They have latency, break, and are opened again. */
export class SimulatedLinks {
  readonly #host: LinksHost
  readonly #links = new Map<string, Link>()
  /** Pairs that cannot reach each other. */
  readonly #blocked = new Set<string>()
  /** Messages that wait because their direction is cut, by sender and receiver. */
  readonly #muted = new Map<string, (() => void)[]>()

  constructor(host: LinksHost) {
    this.#host = host
  }

  /**
   * Sends a message over the current link. `deliver` is called when it arrives. If the link breaks first, the message
   * is lost.
   */
  send(from: string, to: string, deliver: () => void): void {
    const { latency = 400, random, timeline } = this.#host
    const link = this.#links.get(pair(from, to))
    if (link?.up !== true || !link.seenUp.has(from)) return
    // Two equal times could swap when they are converted to delays and back.
    const earliest = (link.arrival.get(to) ?? 0) + 1e-6
    const arrival = Math.max(timeline.now + 0.1 + random.next() ** 4 * latency, earliest)
    link.arrival.set(to, arrival)
    const arrive = (): void => {
      if (!link.up) return
      const muted = this.#muted.get(`${from} ${to}`)
      // Early messages come first, because they would otherwise join the muted ones out of order.
      if (!link.seenUp.has(to)) link.early.get(to)?.push(arrive)
      else if (muted !== undefined) muted.push(arrive)
      else deliver()
    }
    timeline.at(arrival - timeline.now, arrive)
  }

  isUp(a: string, b: string): boolean {
    return this.#links.get(pair(a, b))?.up === true
  }

  /** Cuts one direction: its messages arrive when it is restored, unless the connection breaks first. */
  mute(from: string, to: string): void {
    if (!this.#muted.has(`${from} ${to}`)) this.#muted.set(`${from} ${to}`, [])
  }

  unmute(from: string, to: string): void {
    const waiting = this.#muted.get(`${from} ${to}`) ?? []
    this.#muted.delete(`${from} ${to}`)
    for (const arrive of waiting) arrive()
  }

  unmuteAll(): void {
    const waiting = [...this.#muted.values()]
    this.#muted.clear()
    for (const messages of waiting) for (const arrive of messages) arrive()
  }

  /** Breaks the connection of two nodes, and prevents new ones. */
  block(a: string, b: string): void {
    this.#blocked.add(pair(a, b))
    this.#cut(this.#links.get(pair(a, b)))
  }

  unblock(a: string, b: string): void {
    this.#blocked.delete(pair(a, b))
    this.connect(a, b)
  }

  unblockAll(): void {
    this.#blocked.clear()
    const names = this.#host.names()
    for (const [i, a] of names.entries()) for (const b of names.slice(i + 1)) this.connect(a, b)
  }

  /** Breaks a connection, which is opened again soon after. */
  flap(a: string, b: string): void {
    const link = this.#links.get(pair(a, b))
    if (link === undefined) return
    this.#cut(link)
    const { random, timeline } = this.#host
    timeline.at(100 + random.below(3000), () => this.connect(a, b))
  }

  /**
   * Resets a connection on one side only, as a firewall or proxy can. `name` sees it close. `peer` keeps sending into
   * it for `unnoticedMs`, after which the two reconnect.
   */
  reset(name: string, peer: string, unnoticedMs: number): void {
    this.#cut(this.#links.get(pair(name, peer)), { [peer]: unnoticedMs })
  }

  /** Breaks all current links of a node. */
  disconnect(name: string): void {
    for (const link of this.#of(name)) this.#cut(link)
  }

  /** Breaks all current links of a node after a delay. Links created later are unaffected. */
  disconnectLater(name: string, delay: number): void {
    const links = this.#of(name)
    this.#host.timeline.at(delay, () => {
      for (const link of links) this.#cut(link)
    })
  }

  #of(name: string): Link[] {
    return [...this.#links.values()].filter(({ ends }) => ends.includes(name))
  }

  connect(a: string, b: string): void {
    const { random, timeline } = this.#host
    const key = pair(a, b)
    const old = this.#links.get(key)
    const [atA, atB] = [this.#host.atEnd(a), this.#host.atEnd(b)]
    if (this.#blocked.has(key) || old?.up || atA === undefined || atB === undefined) return
    if (old !== undefined) {
      timeline.at(200, () => this.connect(a, b))
      return
    }
    const link: Link = {
      ends: [a, b],
      up: true,
      seenUp: new Set(),
      early: new Map([
        [a, []],
        [b, []],
      ]),
      arrival: new Map(),
    }
    this.#links.set(key, link)
    for (const [name, peer, at] of [
      [a, b, atA],
      [b, a, atB],
    ] as const) {
      timeline.at(1 + random.below(50), () => {
        if (!link.up) return
        at((event) => {
          link.seenUp.add(name)
          event.up(peer)
          for (const run of link.early.get(name)?.splice(0) ?? []) run()
        })
      })
    }
  }

  /** Each side notices the break at a different time. Messages in flight are lost. */
  #cut(link: Link | undefined, unnoticedMs: Readonly<Record<string, number>> = {}): void {
    if (!link?.up) return
    const { notice = 100, random, timeline } = this.#host
    link.up = false
    const [a, b] = link.ends
    const key = pair(a, b)
    let left = 2
    for (const [name, peer] of [
      [a, b],
      [b, a],
    ] as const) {
      const at = this.#host.atEnd(name)
      timeline.at(unnoticedMs[name] ?? random.below(notice), () => {
        left--
        if (left === 0 && this.#links.get(key) === link) this.#links.delete(key)
        at?.((event) => {
          if (link.seenUp.has(name)) event.down(peer)
        })
      })
    }
    // Nodes reconnect automatically.
    timeline.at(500 + random.below(1500), () => this.connect(a, b))
  }
}

function pair(a: string, b: string): string {
  return a < b ? `${a} ${b}` : `${b} ${a}`
}
