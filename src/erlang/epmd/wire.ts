import { isUtf8 } from 'node:buffer'
import { asBuffer, fields, type Layout, rest, sized, text, u8, u16, u32 } from '../../base/layout.ts'

/**
 * Socket-free encoders and decoders for the EPMD (Erlang Port Mapper Daemon) protocol. All integers are big-endian.
 * Source: "EPMD Protocol" in OTP's `erl_dist_protocol`, and `erts/epmd/src/epmd_srv.c` for what that page leaves out.
 *
 * Requests are framed: a u16 length, then the body, whose first byte is the tag. Replies are unframed, and are
 * delimited by their layout or by the connection closing.
 */

const ALIVE2_X_RESP = 118
const ALIVE2_RESP = 121
const PORT2_RESP = 119

/** Bytes in the longest request body: ALIVE2_REQ with a name of 255 four-byte characters and 3 KiB of `extra`. */
export const MAX_REQUEST_BYTES = 4096

/** A node's entry in an EPMD: the node sends it to register, and a lookup returns it. */
export interface NodeEntry {
  /** The part of the node's name before the `@`. */
  readonly name: string
  /** TCP port of the node's distribution listener. */
  readonly port: number
  /** 77 (`M`) is a normal node, 72 (`H`) a hidden one. Not reliable: OTP always sends 77, jinterface 110, libei 104. */
  readonly nodeType: number
  /** 0 is TCP. */
  readonly protocol: number
  /** The highest and lowest version of the distribution handshake that the node supports. */
  readonly highVersion: number
  readonly lowVersion: number
  /** Arbitrary bytes. An EPMD returns them unchanged. */
  readonly extra: Uint8Array
}

export type EpmdRequest =
  | { readonly type: 'alive2'; readonly entry: NodeEntry }
  | { readonly type: 'port-please2'; readonly name: string }
  | { readonly type: 'names' }
  | { readonly type: 'dump' }
  | { readonly type: 'kill' }
  | { readonly type: 'stop'; readonly name: string }

/**
 * The result of decoding: a value and its size in bytes, a request for more input, or the reason the input is invalid.
 */
export type Decoded<T> =
  | { readonly status: 'done'; readonly value: T; readonly size: number }
  | { readonly status: 'more' }
  | { readonly status: 'bad'; readonly reason: string }

const more = { status: 'more' } as const
const bad = (reason: string) => ({ status: 'bad', reason }) as const
const done = <T>(value: T, size: number) => ({ status: 'done', value, size }) as const

// --- Requests -----------------------------------------------------------------------------------------------------

/**
 * The tags of the requests:
 *
 *     ALIVE2_REQ        120  entry         registers a node for as long as the connection stays open
 *     PORT_PLEASE2_REQ  122  name          the name fills the body; old clients end it with a NUL
 *     NAMES_REQ         110
 *     DUMP_REQ          100
 *     KILL_REQ          107
 *     STOP_REQ          115  name          as in PORT_PLEASE2_REQ
 */
const requestTags = { alive2: 120, 'port-please2': 122, names: 110, dump: 100, kill: 107, stop: 115 } as const

export function encodeRequest(request: EpmdRequest): Uint8Array {
  const tag = u8.write(requestTags[request.type])
  const body = 'entry' in request ? encodeEntry(request.entry) : Buffer.from('name' in request ? request.name : '')
  return sized.write(Buffer.concat([tag, body]))
}

/**
 * Decodes one request from chunks of any size. A connection carries a single request, so any byte after it is an error.
 * Close the connection after an error: only then is the memory for a request limited to {@link MAX_REQUEST_BYTES}.
 */
export class RequestParser {
  #received: Buffer = Buffer.alloc(0)

  push(chunk: Uint8Array): Decoded<EpmdRequest> {
    this.#received = Buffer.concat([this.#received, chunk])
    if (this.#received.length < 2) return more

    const bodyLength = this.#received.readUInt16BE(0)
    if (bodyLength === 0 || bodyLength > MAX_REQUEST_BYTES) return bad(`a request of ${bodyLength} bytes`)
    const body = this.#received.subarray(2)
    if (body.length > bodyLength) return bad('bytes after the request')
    return body.length < bodyLength ? more : decodeRequest(body)
  }
}

function decodeRequest(body: Uint8Array): Decoded<EpmdRequest> {
  const types = Object.keys(requestTags) as EpmdRequest['type'][]
  const type = types.find((it) => requestTags[it] === body[0])
  switch (type) {
    case undefined:
      return bad(`unknown request ${body[0]}`)
    case 'alive2': {
      const entry = decodeEntry(body, 1)
      if (entry.status === 'more') return bad('ALIVE2_REQ is shorter than its fields say')
      if (entry.status === 'bad') return entry
      return done({ type, entry: entry.value }, body.length)
    }
    case 'port-please2':
    case 'stop': {
      const name = decodeName(body.subarray(1, body.at(-1) === 0 ? -1 : undefined))
      if (name === undefined) return bad('a name that is not UTF-8 or too long')
      return done({ type, name }, body.length)
    }
    default:
      return done({ type }, body.length)
  }
}

// --- Replies ------------------------------------------------------------------------------------------------------

/** The reply to ALIVE2_REQ. */
export interface AliveReply {
  /** 0 if the node is registered. Anything else is a refusal: in practice, the name is taken. */
  readonly result: number
  readonly creation: number
}

/**
 *     ALIVE2_X_RESP  118  result u8  creation u32     if the node's `highVersion` is 6 or more
 *     ALIVE2_RESP    121  result u8  creation u16     if it is lower
 */
const aliveReplies: Readonly<Record<number, Layout<AliveReply>>> = {
  [ALIVE2_X_RESP]: fields<AliveReply>({ result: u8, creation: u32 }),
  [ALIVE2_RESP]: fields<AliveReply>({ result: u8, creation: u16 }),
}

export function encodeAliveReply(reply: AliveReply, highVersion: number): Uint8Array {
  const tag = highVersion >= 6 ? ALIVE2_X_RESP : ALIVE2_RESP
  return Buffer.concat([Uint8Array.of(tag), (aliveReplies[tag] as Layout<AliveReply>).write(reply)])
}

export function decodeAliveReply(bytes: Uint8Array): Decoded<AliveReply> {
  const tag = bytes[0]
  if (tag === undefined) return more
  const layout = aliveReplies[tag]
  return layout === undefined ? bad(`tag ${tag} in reply to ALIVE2_REQ`) : decode(layout, bytes, 1)
}

/**
 *     PORT2_RESP  119  result u8 = 0  entry     then the connection closes
 *     PORT2_RESP  119  result u8 > 0            no such name
 */
export function encodePortReply(entry: NodeEntry | undefined): Uint8Array {
  if (entry === undefined) return Uint8Array.of(PORT2_RESP, 1)
  return Buffer.concat([Uint8Array.of(PORT2_RESP, 0), encodeEntry(entry)])
}

export function decodePortReply(bytes: Uint8Array): Decoded<NodeEntry | undefined> {
  const [tag, result] = bytes
  if (tag === undefined) return more
  if (tag !== PORT2_RESP) return bad(`tag ${tag} in reply to PORT_PLEASE2_REQ`)
  if (result === undefined) return more
  if (result !== 0) return done(undefined, 2)
  return decodeEntry(bytes, 2)
}

/** A registered name in a NAMES or DUMP reply. */
export interface ListedName {
  readonly name: string
  readonly port: number
}

/** The reply to NAMES_REQ. */
export interface NamesReply {
  /** The EPMD's own port. OTP's client rejects a reply whose port differs from the one it connected to. */
  readonly epmdPort: number
  readonly names: ListedName[]
}

/**
 *     epmdPort u32  { "name " name " at port " port "\n" }     until the connection closes
 */
export function encodeNamesReply(reply: NamesReply): Uint8Array {
  return encodeText(reply.epmdPort, reply.names.map(({ name, port }) => `name ${name} at port ${port}\n`).join(''))
}

/**
 * Decodes a complete NAMES reply. Call it only after the connection has closed, because the reply has no terminator.
 */
export function decodeNamesReply(bytes: Uint8Array): Decoded<NamesReply> {
  const text = bytes.length < 4 ? undefined : decodeUtf8(bytes.subarray(4))
  if (text === undefined) return bad('a NAMES reply that is truncated or not UTF-8')

  const names: ListedName[] = []
  for (const line of text.split('\n')) {
    if (line === '') continue
    const match = /^name (.*) at port (\d{1,5})$/u.exec(line)
    if (match === null) return bad('an unreadable line in the NAMES reply')
    names.push({ name: match[1] as string, port: Number(match[2]) })
  }
  return done({ epmdPort: asBuffer(bytes).readUInt32BE(), names }, bytes.length)
}

/** The reply to DUMP_REQ. `fd` is a file descriptor in Erlang's EPMD, and the number of a connection in Tsunagi's. */
export interface DumpReply {
  readonly epmdPort: number
  readonly active: (ListedName & { readonly fd: number })[]
  /** Names that were registered earlier. */
  readonly unused: (ListedName & { readonly fd: number })[]
}

/**
 *     epmdPort u32
 *     { "active name     <" name "> at port " port ", fd = " fd "\n" NUL }
 *     { "old/unused name <" name ">, port = " port ", fd = " fd " \n" NUL }     until the connection closes
 */
export function encodeDumpReply(reply: DumpReply): Uint8Array {
  const active = reply.active.map((it) => `active name     <${it.name}> at port ${it.port}, fd = ${it.fd}\n\0`)
  const unused = reply.unused.map((it) => `old/unused name <${it.name}>, port = ${it.port}, fd = ${it.fd} \n\0`)
  return encodeText(reply.epmdPort, [...active, ...unused].join(''))
}

/** Replies to KILL_REQ: the EPMD exits, or refuses to. */
export const killReply = { ok: Buffer.from('OK'), no: Buffer.from('NO') } as const
/** Replies to STOP_REQ. */
export const stopReply = { stopped: Buffer.from('STOPPED'), noSuchName: Buffer.from('NOEXIST') } as const

// --- How Tsunagi nodes recognize each other -----------------------------------------------------------------------

/**
 * Tsunagi adds a marker in two places where the EPMD protocol has room for one:
 *
 *     extra of ALIVE2_REQ and PORT2_RESP   =  "tsunagi" 1  hlen u16  host  data
 *     after ALIVE2_X_RESP to a marked node =  "tsunagi" 1
 *
 * The first marker tells every EPMD client that the node runs Tsunagi. It also gives Tsunagi's EPMD the host part of
 * the node's name, which ALIVE2_REQ omits. The second marker tells the node that its EPMD is Tsunagi's. Other nodes
 * don't receive it, because OTP's client would treat bytes after the reply as garbage.
 */
export const MARK: Buffer = Buffer.from('tsunagi\x01')

/** The content of a Tsunagi node's `extra`. */
export interface NodeMark {
  /** The part of the node's name after the `@`. */
  readonly host: string
  /** Arbitrary bytes supplied by the node. */
  readonly data: Uint8Array
}

const nodeMark = fields<NodeMark>({ host: text, data: rest })

export function encodeMark(node: NodeMark): Uint8Array {
  return Buffer.concat([MARK, nodeMark.write(node)])
}

/** Decodes a node's `extra`; returns undefined if it isn't a Tsunagi node. */
export function decodeMark(extra: Uint8Array): NodeMark | undefined {
  const bytes = asBuffer(extra)
  return bytes.subarray(0, MARK.length).equals(MARK) ? nodeMark.read(bytes, MARK.length)?.[0] : undefined
}

// --- Shared layouts -----------------------------------------------------------------------------------------------

function decode<T>(layout: Layout<T>, bytes: Uint8Array, at: number): Decoded<T> {
  const read = layout.read(asBuffer(bytes), at)
  return read === undefined ? more : done(...read)
}

/**
 *     entry = port u16  nodeType u8  protocol u8  highVersion u16  lowVersion u16  nlen u16  name  elen u16  extra
 */
const entryLayout = fields<Omit<NodeEntry, 'name'> & { readonly name: Uint8Array }>({
  port: u16,
  nodeType: u8,
  protocol: u8,
  highVersion: u16,
  lowVersion: u16,
  name: sized,
  extra: sized,
})

function encodeEntry(entry: NodeEntry): Uint8Array {
  return entryLayout.write({ ...entry, name: Buffer.from(entry.name) })
}

function decodeEntry(bytes: Uint8Array, at: number): Decoded<NodeEntry> {
  const entry = decode(entryLayout, bytes, at)
  if (entry.status !== 'done') return entry
  const name = decodeName(entry.value.name)
  if (name === undefined) return bad('a name that is not UTF-8 or too long')
  return done({ ...entry.value, name, extra: new Uint8Array(entry.value.extra) }, entry.size)
}

/** Decodes a name that epmd_srv.c would accept: valid UTF-8 of at most 255 characters. Returns undefined otherwise. */
function decodeName(bytes: Uint8Array): string | undefined {
  const name = decodeUtf8(bytes)
  return name !== undefined && [...name].length <= 255 ? name : undefined
}

function encodeText(epmdPort: number, text: string): Uint8Array {
  return Buffer.concat([u32.write(epmdPort), Buffer.from(text)])
}

function decodeUtf8(bytes: Uint8Array): string | undefined {
  return isUtf8(bytes) ? asBuffer(bytes).toString('utf8') : undefined
}
