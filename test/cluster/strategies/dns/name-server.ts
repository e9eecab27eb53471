import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { isIPv6 } from 'node:net'
import { setImmediate } from 'node:timers/promises'

/** Record types and their numbers. Source: RFC 1035, 3596, 2782. */
const TYPES: Readonly<Record<number, string>> = { 1: 'A', 12: 'PTR', 28: 'AAAA', 33: 'SRV' }
const RCODES = { NOERROR: 0, FORMERR: 1, SERVFAIL: 2, NXDOMAIN: 3, NOTIMP: 4, REFUSED: 5 } as const

/**
 * The reply to a query: records as text, a failure, silence, invalid bytes, or a truncated reply that continues over
 * TCP, where nothing listens.
 */
export type DnsReply = readonly string[] | keyof typeof RCODES | 'silence' | 'garbage' | 'truncated'

/** A datagram that the server sends to itself. It is too short to be a query. */
const MARKER = Buffer.from('marker')

/** A UDP DNS server that gives any reply that a test needs, even invalid ones. */
export class NameServer implements AsyncDisposable {
  readonly port: number
  /** All queries so far, such as `A app.test`. */
  readonly asked: string[] = []
  /** Replies by query. Names without an entry do not exist. */
  zone: Readonly<Record<string, DnsReply>>
  /** If set, overrides the reply to every query. */
  always: DnsReply | undefined
  /** Modifies each reply after its first two bytes. */
  spoil: (rest: Buffer) => Buffer = (rest) => rest
  readonly #socket: Socket
  #onMarker: (() => void) | undefined

  private constructor(socket: Socket, zone: Readonly<Record<string, DnsReply>>) {
    this.#socket = socket
    this.port = socket.address().port
    this.zone = zone
    socket.on('message', (packet, { port, address }) => {
      if (packet.equals(MARKER)) return this.#onMarker?.()
      const answer = this.#answer(packet)
      if (answer === undefined) return
      const spoilt = Buffer.concat([answer.subarray(0, 2), this.spoil(answer.subarray(2))])
      socket.send(spoilt, port, address)
    })
  }

  static async open(zone: Readonly<Record<string, DnsReply>>): Promise<NameServer> {
    const socket = createSocket('udp4')
    socket.bind(0, '127.0.0.1')
    await once(socket, 'listening')
    return new NameServer(socket, zone)
  }

  /** The server's address, in the format that the `servers` option expects. */
  get address(): string {
    return `127.0.0.1:${this.port}`
  }

  /**
   * Whether this process's resolvers have read every reply, and have sent no further query. A lookup that is still
   * pending then can only time out. This relies on the order of datagrams on the loopback interface, and not on time.
   */
  async isIdle(): Promise<boolean> {
    const queries = this.asked.length
    // The first marker follows the replies, and the second follows any queries that those replies have caused.
    for (let i = 0; i < 2; i++) {
      await new Promise<void>((resolve) => {
        this.#onMarker = resolve
        this.#socket.send(MARKER, this.port, '127.0.0.1')
      })
      // Node.js passes on a resolver's results only after it has read from all sockets.
      await setImmediate()
    }
    return this.asked.length === queries
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await new Promise<void>((resolve) => this.#socket.close(resolve))
  }

  #answer(query: Buffer): Buffer | undefined {
    const { name, type, end } = readQuestion(query)
    const question = `${TYPES[type]} ${name}`
    this.asked.push(question)
    const said = this.always ?? this.zone[question] ?? this.#absent(name)
    if (said === 'silence') return undefined
    if (said === 'garbage') return Buffer.concat([query.subarray(0, 2), Buffer.from('8180ffffffffffffffff', 'hex')])
    const answers = typeof said === 'string' ? [] : said.map((text) => record(type, text))
    const header = Buffer.alloc(12)
    query.copy(header, 0, 0, 2)
    header.writeUInt16BE(said === 'truncated' ? 0x8780 : 0x8580 | (typeof said === 'string' ? RCODES[said] : 0), 2)
    header.writeUInt16BE(1, 4)
    header.writeUInt16BE(answers.length, 6)
    return Buffer.concat([header, query.subarray(12, end), ...answers])
  }

  /** A name with records of another type exists. */
  #absent(name: string): DnsReply {
    return Object.keys(this.zone).some((question) => question.endsWith(` ${name}`)) ? [] : 'NXDOMAIN'
  }
}

function readQuestion(query: Buffer): { name: string; type: number; end: number } {
  const labels: string[] = []
  let at = 12
  for (let length = query[at] as number; length > 0; length = query[at] as number) {
    labels.push(query.toString('latin1', at + 1, at + 1 + length))
    at += 1 + length
  }
  // Some versions of c-ares mix upper and lower case (0x20).
  return { name: labels.join('.').toLowerCase(), type: query.readUInt16BE(at + 1), end: at + 5 }
}

/** A resource record with the name of the question. */
function record(type: number, text: string): Buffer {
  const data = dataOf(type, text)
  const head = Buffer.alloc(12)
  head.writeUInt16BE(0xc00c, 0)
  head.writeUInt16BE(type, 2)
  head.writeUInt16BE(1, 4)
  head.writeUInt16BE(data.length, 10)
  return Buffer.concat([head, data])
}

function dataOf(type: number, text: string): Buffer {
  if (TYPES[type] === 'A') return Buffer.from(text.split('.').map(Number))
  if (TYPES[type] === 'AAAA') return ipv6(text)
  if (TYPES[type] === 'PTR') return domain(text)
  const [port, target = ''] = text.split(' ')
  const numbers = Buffer.alloc(6)
  numbers.writeUInt16BE(Number(port), 4)
  return Buffer.concat([numbers, domain(target)])
}

function domain(name: string): Buffer {
  const labels = name.split('.').filter((label) => label !== '')
  return Buffer.concat([
    ...labels.map((label) => Buffer.from(`${String.fromCharCode(label.length)}${label}`)),
    Buffer.of(0),
  ])
}

function ipv6(text: string): Buffer {
  if (!isIPv6(text)) throw new Error(`${text} is no IPv6 address`)
  const [front = '', back] = text.split('::') as [string, string | undefined]
  const groups = (part: string): number[] => (part === '' ? [] : part.split(':').map((it) => Number.parseInt(it, 16)))
  const [first, last] = [groups(front), groups(back ?? '')]
  const all = [...first, ...Array.from({ length: 8 - first.length - last.length }, () => 0), ...last]
  return Buffer.from(Uint8Array.from(all.flatMap((group) => [group >> 8, group & 255])))
}
