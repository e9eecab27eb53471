import type { Clock, Timer } from '../../base/clock.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import type { Logger } from '../../base/logger.ts'
import { getOrAdd } from '../../base/maps.ts'
import type { Observatory, TailMessage, Update } from '../schema/observatory.ts'
import type { ChartColumn, SectionName } from '../schema/view.ts'
import { SECTIONS } from '../sections/sections.ts'

/** The delay before a browser reconnects. */
const RECONNECT_DELAY_MS = 2000

interface Viewer {
  readonly stream: ViewerStream
  readonly sections: ReadonlySet<SectionName>
  /** Sections that have changed since they were last sent to this viewer. */
  readonly behind: Set<SectionName>
  /** The last timeline event sent to this viewer. */
  cursor: number
}

/**
 * Streams changes to viewers. Each change is encoded once for all of them. A viewer that reads too slowly skips
 * intermediate versions of sections, and timeline events that the observatory has already dropped.
 */
export class Feed {
  readonly #observatory: Observatory
  readonly #viewers: Viewers
  readonly #open = new Set<Viewer>()
  /** The sections that have viewers. */
  #followed: readonly SectionName[] = []
  /** By section, column or timeline event. The observatory replaces each of those objects when its content changes. */
  readonly #encoded = new WeakMap<object, Uint8Array>()
  #unfollow: (() => void) | undefined

  constructor(observatory: Observatory, viewers: Viewers) {
    this.#observatory = observatory
    this.#viewers = viewers
  }

  /**
   * Opens a stream that starts with the current content of the sections. Returns undefined if the limit of viewers is
   * reached.
   *
   * @param cursor the last timeline event that the viewer has received; 0 for none
   */
  open(connection: FeedConnection, sections: ReadonlySet<SectionName>, cursor: number): ViewerStream | undefined {
    const onEnd = (): void => {
      if (this.#open.delete(viewer)) this.#follow()
    }
    const stream = this.#viewers.open(connection, () => this.#catchUp(viewer), onEnd)
    if (stream === undefined) return undefined

    const viewer: Viewer = { stream, sections, behind: new Set(sections), cursor }
    this.#open.add(viewer)
    this.#follow()

    // The cached overview has a stale `at`, because a new timestamp alone is not treated as a change.
    this.#encoded.delete(this.#observatory.section('overview'))
    this.#catchUp(viewer)
    return stream
  }

  /** Follows only the sections that have viewers, so that other data is not requested from the cluster. */
  #follow(): void {
    const viewers = [...this.#open]
    const wanted = SECTIONS.filter((section) => viewers.some(({ sections }) => sections.has(section)))
    if (wanted.join() === this.#followed.join()) return
    const before = this.#unfollow
    this.#followed = wanted
    this.#unfollow = wanted.length === 0 ? undefined : this.#observatory.follow((update) => this.#send(update), wanted)
    before?.()
  }

  #send({ sections, events, column }: Update): void {
    const [firstEvent] = events
    for (const viewer of [...this.#open]) {
      for (const section of sections) if (viewer.sections.has(section)) viewer.behind.add(section)
      if (firstEvent !== undefined && viewer.sections.has('timeline')) {
        viewer.behind.add('timeline')
        // Behind a load balancer, the viewer's cursor may come from another node, and be ahead of these events.
        viewer.cursor = Math.min(viewer.cursor, firstEvent.cursor - 1)
      }
      if (column !== null && viewer.sections.has('charts')) this.#sendColumn(viewer, column)
      this.#catchUp(viewer)
    }
  }

  /** A viewer that has missed a column needs the complete charts again. */
  #sendColumn({ behind, stream }: Viewer, column: ChartColumn): void {
    if (stream.hasCapacity && !behind.has('charts')) stream.write(this.#encode('column', column))
    else behind.add('charts')
  }

  /** Sends what a viewer lacks, until its buffer is full. */
  #catchUp(viewer: Viewer): void {
    const { behind, stream } = viewer
    for (const section of SECTIONS) {
      if (!stream.hasCapacity) return
      if (section !== 'timeline' && behind.delete(section))
        stream.write(this.#encode(section, this.#observatory.section(section)))
    }

    if (!behind.delete('timeline')) return

    for (const event of this.#observatory.since(viewer.cursor)) {
      if (!stream.hasCapacity) return void behind.add('timeline')
      stream.write(this.#encode('timeline', event, event.cursor))
      viewer.cursor = event.cursor
    }
  }

  #encode(name: string, data: object, id?: number): Uint8Array {
    return getOrAdd(this.#encoded, data, () => encodeEvent(name, data, id))
  }
}

/**
 * Streams a topic's messages to a viewer. Returns undefined if the viewer limit has been reached. A viewer that reads
 * too slowly misses messages; `skipped` counts them.
 *
 * @throws the errors of `Observatory.tail`
 */
export function openTail(
  observatory: Observatory,
  viewers: Viewers,
  connection: FeedConnection,
  { pubsub, topic }: { readonly pubsub: string; readonly topic: string },
): ViewerStream | undefined {
  let stop: (() => void) | undefined
  /** The latest message that did not fit. It is sent when there is room, because it carries the count of the others. */
  let held: TailMessage | undefined
  const flush = (): void => {
    if (held === undefined || !stream?.hasCapacity) return
    const message = held
    held = undefined
    stream.write(encodeEvent(undefined, message))
  }
  const stream = viewers.open(connection, flush, () => stop?.())
  if (stream === undefined) return undefined

  try {
    stop = observatory.tail(pubsub, topic, (message) => {
      held = held === undefined ? message : { ...message, skipped: message.skipped + held.skipped + 1 }
      flush()
    })
  } catch (error) {
    stream.close()
    throw error
  }

  return stream
}

/** Viewers that read nothing between two heartbeats are disconnected. */
const HEARTBEAT_INTERVAL_MS = 15_000
/** The minimum interval between log lines about rejected viewers. */
const LOG_INTERVAL_MS = 60_000

export interface FeedConnection {
  /** The client's address, for the log. */
  readonly address: string
  /** Closes the connection; undefined if the host's server doesn't expose it. */
  readonly cut: (() => void) | undefined
}

/** The open streams of all viewers, both of sections and of tails. Limits their number and disconnects stalled ones. */
export class Viewers {
  readonly #limit: number
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #open = new Map<ViewerStream, FeedConnection>()
  #heartbeat: Timer | undefined
  #closed = false
  readonly #logThrottle = new LogThrottle()
  /** Viewers rejected because the limit was reached. */
  refused = 0
  /** Viewers disconnected because they stopped reading. */
  stalled = 0

  constructor(limit: number, clock: Clock, logger: Logger) {
    this.#limit = limit
    this.#clock = clock
    this.#logger = logger
  }

  get size(): number {
    return this.#open.size
  }

  /** Returns undefined if the limit is reached. */
  open(connection: FeedConnection, onRoom: () => void, onEnd: () => void): ViewerStream | undefined {
    if (this.#closed || this.#open.size >= this.#limit) {
      this.#refuse(connection)
      return undefined
    }

    const stream: ViewerStream = new ViewerStream({
      cut: connection.cut,
      onRoom,
      onEnd: () => {
        this.#open.delete(stream)
        onEnd()
      },
    })

    this.#open.set(stream, connection)
    stream.write(encoder.encode(`retry: ${RECONNECT_DELAY_MS}\n\n`))
    this.#heartbeat ??= this.#clock.after(HEARTBEAT_INTERVAL_MS, () => this.#sendHeartbeats())
    return stream
  }

  /** Closes all streams and rejects new ones. */
  close(): void {
    this.#closed = true
    this.#heartbeat?.cancel()
    this.#heartbeat = undefined
    for (const stream of [...this.#open.keys()]) stream.close()
  }

  #sendHeartbeats(): void {
    this.#heartbeat = undefined
    for (const [stream, { address }] of [...this.#open]) {
      if (stream.stalled()) {
        this.stalled++
        this.#logger.info({ address }, `dashboard: disconnected the viewer at ${address}, which had stopped reading`)
        stream.abort()
      } else if (stream.hasCapacity) {
        stream.write(HEARTBEAT)
      }
    }
    if (this.#open.size > 0) this.#heartbeat = this.#clock.after(HEARTBEAT_INTERVAL_MS, () => this.#sendHeartbeats())
  }

  #refuse({ address }: FeedConnection): void {
    this.refused++
    if (this.#closed || !this.#logThrottle.every(LOG_INTERVAL_MS, this.#clock.now())) return
    const text = `dashboard: rejected a viewer at ${address}: the limit of ${this.#limit} viewers is reached; see the viewers option`
    this.#logger.warn({ address, viewers: this.#limit, refused: this.refused }, text)
  }
}

/** The number of buffered bytes above which a viewer gets no further data until it has read some. */
const HIGH_WATER_BYTES = 256 * 1024

export interface ViewerStreamOptions {
  /** Called when the buffer has room again. */
  readonly onRoom: () => void
  /** Called once, when the viewer leaves or is disconnected. */
  readonly onEnd: () => void
  /** Closes the connection. Ending the body is not enough, because a stalled client never reads that far. */
  readonly cut: (() => void) | undefined
}

/** The body of a response that stays open, with a bounded buffer. */
export class ViewerStream {
  readonly body: ReadableStream<Uint8Array>
  readonly #options: ViewerStreamOptions
  #controller: ReadableStreamDefaultController<Uint8Array> | undefined
  #ended = false
  /** `desiredSize` at the last call of {@link stalled}, and whether the buffer has had room since. */
  #lastDesiredSize = HIGH_WATER_BYTES
  #wasDrained = true

  constructor(options: ViewerStreamOptions) {
    this.#options = options
    this.body = new ReadableStream<Uint8Array>(
      {
        start: (controller) => {
          this.#controller = controller
        },
        pull: () => {
          this.#wasDrained = true
          if (!this.#ended && this.hasCapacity) options.onRoom()
        },
        cancel: () => this.#end(),
      },
      { highWaterMark: HIGH_WATER_BYTES, size: (chunk) => chunk.byteLength },
    )
  }

  /** Whether the buffer has room. */
  get hasCapacity(): boolean {
    return !this.#ended && (this.#controller?.desiredSize ?? 0) > 0
  }

  /** Writes a chunk even if it exceeds the buffer; check {@link hasCapacity} first. */
  write(chunk: Uint8Array): void {
    if (!this.#ended) this.#controller?.enqueue(chunk)
  }

  /** Whether the buffer was full at the last call, still is, and nothing was read in between. */
  stalled(): boolean {
    const room = this.#controller?.desiredSize ?? 0
    const stalled = room <= 0 && this.#lastDesiredSize <= 0 && room <= this.#lastDesiredSize && !this.#wasDrained
    this.#lastDesiredSize = room
    this.#wasDrained = false
    return stalled
  }

  /** Closes the stream after the buffered data has been read. */
  close(): void {
    if (this.#ended) return
    this.#controller?.close()
    this.#end()
  }

  /** Aborts the stream immediately and discards the buffered data. */
  abort(): void {
    if (this.#ended) return
    const { cut } = this.#options
    if (cut === undefined) this.#controller?.error(new Error('the viewer stopped reading'))
    this.#end()
    cut?.()
  }

  #end(): void {
    if (this.#ended) return
    this.#ended = true
    this.#options.onEnd()
  }
}

const encoder = new TextEncoder()

/** Encodes an event of `text/event-stream`. JSON has no line breaks, so `data` is always one line. */
export function encodeEvent(event: string | undefined, data: unknown, id?: number): Uint8Array {
  const head = `${id === undefined ? '' : `id: ${id}\n`}${event === undefined ? '' : `event: ${event}\n`}`
  return encoder.encode(`${head}data: ${JSON.stringify(data)}\n\n`)
}

/** An empty comment, which keeps proxies from closing the connection as idle. */
export const HEARTBEAT: Uint8Array = encoder.encode(': \n\n')

export const STREAM_HEADERS: Readonly<Record<string, string>> = {
  'content-type': 'text/event-stream; charset=utf-8',
  'cache-control': 'no-store, no-transform',
  // Otherwise nginx buffers the events.
  'x-accel-buffering': 'no',
}
