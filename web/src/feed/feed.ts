import type { ChartColumn, SectionName, TimelineEvent, View } from '../../../src/observe/schema/view.ts'
import { setKnownNodes } from '../ui/format.ts'
import { ChartRings } from './chart-rings.ts'
import { EventLog } from './event-log.ts'
import { withRelevantVisibility } from './visibility.ts'

/** Sections that the server always sends in full. */
export type WholeSection = Exclude<SectionName, 'charts' | 'timeline'>

const WHOLE_SECTIONS: readonly WholeSection[] = [
  'overview',
  'nodes',
  'links',
  'matrix',
  'discovery',
  'processes',
  'pubsub',
  'store',
  'actors',
  'calls',
]

/**
 * `connecting`: the initial connection. `lost`: reconnecting. `paused`: paused by the user. `asleep`: disconnected
 * because the tab is hidden.
 */
export type FeedState = 'connecting' | 'live' | 'lost' | 'paused' | 'asleep'

/** A kind of change that a listener can subscribe to. */
export type Topic = SectionName | 'state'

// The bounds of the reconnect backoff.
const MIN_RETRY_DELAY_MS = 500
const MAX_RETRY_DELAY_MS = 5_000
/** A hidden tab disconnects after this delay. */
const SLEEP_AFTER_MS = 15_000
/** Changes are batched for this long before they are rendered. */
const RENDER_BATCH_MS = 50
/** After this long without data, the page checks whether the server is alive. */
const IDLE_TIMEOUT_MS = 20_000
const ALIVE_TIMEOUT_MS = 5_000
/** Unused sections are still received for this long, because users often switch back. */
const LINGER_MS = 20_000
const SESSION_RENEWAL_MS = 300_000

/** Receives server-sent events from the dashboard server, and reconnects when the stream closes. */
export class Feed {
  state: FeedState = 'connecting'
  /** When the state changed, on the browser's clock. */
  stateSince = Date.now()
  readonly log = new EventLog()
  charts: ChartRings | undefined
  readonly #sections: Partial<View> = {}
  readonly #listeners = new Map<Topic, Set<() => void>>()
  readonly #wanted = new Map<SectionName, number>()
  #source: EventSource | undefined
  #streamed: ReadonlySet<SectionName> = new Set()
  readonly #changed = new Set<Topic>()
  #rendering: ReturnType<typeof setTimeout> | undefined
  #failures = 0
  #retry: ReturnType<typeof setTimeout> | undefined
  #settle: ReturnType<typeof setTimeout> | undefined
  #sleep: ReturnType<typeof setTimeout> | undefined
  #idleTimer: ReturnType<typeof setTimeout> | undefined
  /** How far the server's clock is ahead of the browser's. */
  #ahead = 0

  constructor() {
    document.addEventListener('visibilitychange', () => this.#visibility())
    addEventListener('online', () => this.reconnect())
    setInterval(() => this.#renewSession(), SESSION_RENEWAL_MS)
  }

  section<K extends WholeSection>(name: K): View[K] | undefined {
    return this.#sections[name]
  }

  /** Milliseconds since 1970 on the server's clock, like all times in sections. */
  now(): number {
    return Date.now() + this.#ahead
  }

  /** Requests a topic and calls the listener after each change, until the returned function is called. */
  follow(topic: Topic, listener: () => void): () => void {
    const listeners = this.#listeners.get(topic) ?? new Set()
    this.#listeners.set(topic, listeners.add(listener))
    if (topic !== 'state') this.#want(topic, 1)
    return () => {
      listeners.delete(listener)
      if (topic !== 'state') this.#want(topic, -1)
    }
  }

  /** Stops receiving data until {@link Feed.resume}. */
  pause(): void {
    this.#close()
    this.#become('paused')
  }

  resume(): void {
    this.#failures = 0
    this.#become('live')
    this.#open()
  }

  /** Reconnects immediately instead of waiting for the next attempt. */
  reconnect(): void {
    if (this.state !== 'lost') return
    this.#failures = 0
    this.#open()
  }

  #want(section: SectionName, change: 1 | -1): void {
    const count = (this.#wanted.get(section) ?? 0) + change
    if (count === 0) this.#wanted.delete(section)
    else this.#wanted.set(section, count)
    clearTimeout(this.#settle)
    const missing = [...this.#wanted.keys()].some((name) => !this.#streamed.has(name))
    // Deferred, because other components request their sections in the same render.
    this.#settle = setTimeout(() => this.#updateSections(), missing ? 0 : LINGER_MS)
  }

  /** Reopens the stream if its sections differ from the requested sections. */
  #updateSections(): void {
    const isUpToDate =
      this.#wanted.size === this.#streamed.size && [...this.#wanted.keys()].every((name) => this.#streamed.has(name))
    if (!isUpToDate && this.state !== 'paused' && this.state !== 'asleep') this.#open()
  }

  #open(): void {
    this.#close()
    this.#streamed = new Set(this.#wanted.keys())
    const query = new URLSearchParams({ sections: [...this.#streamed].join(','), since: String(this.log.cursor) })
    const source = new EventSource(`api/events?${query}`)
    this.#source = source

    source.onopen = () => {
      this.#failures = 0
      this.#become('live')
      this.#alive()
      this.#renewSession()
    }

    source.onerror = () => this.#failed()
    for (const name of WHOLE_SECTIONS) {
      this.#on(source, name, (section: View[typeof name]) => {
        if (name === 'overview') this.#checkInstance(section as View['overview'])
        if (name === 'nodes') setKnownNodes((section as View['nodes']).nodes.map((node) => node.name))
        Object.assign(this.#sections, {
          [name]: name === 'nodes' ? withRelevantVisibility(section as View['nodes']) : section,
        })
        this.#notify(name)
      })
    }

    this.#on(source, 'charts', (charts: View['charts']) => {
      this.charts = new ChartRings(charts)
      this.#notify('charts')
    })

    this.#on(source, 'column', (column: ChartColumn) => {
      this.charts?.add(column)
      this.#notify('charts')
    })

    this.#on(source, 'timeline', (event: TimelineEvent) => {
      this.log.add(event)
      this.#notify('timeline')
    })
  }

  #checkInstance({ at, instance }: View['overview']): void {
    this.#ahead = at - Date.now()
    const before = this.#sections.overview?.instance
    if (before === undefined || before === instance) return

    // The node was restarted, or a load balancer chose another one, so the cursors are not comparable. A stream that
    // started without a cursor is complete. Reopening it too would never end under round-robin routing.
    if (this.log.cursor === 0) return
    this.log.clear()
    this.#notify('timeline')
    this.#open()
  }

  #on<T>(source: EventSource, name: string, take: (data: T) => void): void {
    source.addEventListener(name, (event) => {
      this.#alive()
      take(JSON.parse((event as MessageEvent<string>).data) as T)
    })
  }

  #failed(): void {
    this.#close()
    this.#become(this.state === 'connecting' ? 'connecting' : 'lost')
    const pause = Math.min(MAX_RETRY_DELAY_MS, MIN_RETRY_DELAY_MS * 2 ** this.#failures++)
    this.#retry = setTimeout(() => this.#open(), pause * (0.75 + Math.random() / 2))
    void this.#checkSession()
  }

  /** An open stream cannot receive a new cookie, so a live page asks for one. */
  #renewSession(): void {
    if (this.state === 'live') fetch('session').catch(() => {})
  }

  /** If the session has expired, reloading the page shows the login form. */
  async #checkSession(): Promise<void> {
    const answer = await fetch('api/overview').catch(() => undefined)
    if (answer?.status === 401) location.reload()
  }

  /** Restarts the idle timer after data has arrived. */
  #alive(): void {
    clearTimeout(this.#idleTimer)
    this.#idleTimer = setTimeout(() => void this.#checkAlive(), IDLE_TIMEOUT_MS)
  }

  async #checkAlive(): Promise<void> {
    const source = this.#source
    const answer = await fetch('alive', { signal: AbortSignal.timeout(ALIVE_TIMEOUT_MS) }).catch(() => undefined)
    if (source !== this.#source) return
    if (answer === undefined) this.#failed()
    else this.#alive()
  }

  #visibility(): void {
    clearTimeout(this.#sleep)
    if (document.visibilityState === 'hidden') {
      this.#sleep = setTimeout(() => {
        if (this.state === 'paused') return
        this.#close()
        this.#become('asleep')
      }, SLEEP_AFTER_MS)
    } else if (this.state === 'asleep') {
      this.resume()
    }
  }

  #close(): void {
    clearTimeout(this.#retry)
    clearTimeout(this.#idleTimer)
    this.#source?.close()
    this.#source = undefined
    this.#streamed = new Set()
  }

  #become(state: FeedState): void {
    if (state === this.state) return
    this.state = state
    this.stateSince = Date.now()
    this.#notify('state')
  }

  /** The sections of an update arrive separately. Batch them, because each render is expensive. */
  #notify(topic: Topic): void {
    this.#changed.add(topic)
    this.#rendering ??= setTimeout(() => {
      this.#rendering = undefined
      const changed = [...this.#changed]
      this.#changed.clear()
      for (const listener of new Set(changed.flatMap((it) => [...(this.#listeners.get(it) ?? [])]))) listener()
    }, RENDER_BATCH_MS)
  }
}

export const feed = new Feed()
