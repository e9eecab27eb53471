import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

/** What happens to one statement, before or after the server has run it. */
export interface StatementFault {
  readonly when: 'before' | 'after'
  /** `late` closes the client's connection at once, and still delivers the statement after a delay. */
  readonly action: 'cut' | 'delay' | 'late' | 'fail'
  /** The SQLSTATE or the Redis reply of `fail`. */
  readonly error?: string
  /** Limits the fault to the statements that can produce it. */
  readonly only?: RegExp
}

export const DELAY_MS = 100

/** As much of a wire protocol as is needed to pair requests with replies. */
interface Protocol {
  /** The length of the first message. It is larger than the data, or NaN, if the message is incomplete. */
  length(data: Buffer, isGreeting: boolean): number
  isStatement(message: Buffer): boolean
  endsRequest(message: Buffer): boolean
  endsReply(message: Buffer): boolean
  /** Takes the place of a statement that must have no effect. */
  readonly noop: Buffer
  /** Turns the messages of a reply into an error. */
  fail(reply: readonly Buffer[], error: string): Buffer[]
}

const typeOf = (message: Buffer): string => message.toString('latin1', 0, 1)

function postgresMessage(type: string, body: string): Buffer {
  const message = Buffer.from(`${type}....${body}`)
  message.writeInt32BE(message.length - 1, 1)
  return message
}

const POSTGRES: Protocol = {
  length: (data, isGreeting) => (data.length < 5 ? NaN : isGreeting ? data.readInt32BE(0) : data.readInt32BE(1) + 1),
  isStatement: (message) => typeOf(message) === 'E',
  // The greeting starts with a zero byte, and is answered like a request.
  endsRequest: (message) => 'SQ\0'.includes(typeOf(message)),
  endsReply: (message) => typeOf(message) === 'Z',
  noop: postgresMessage('E', 'missing portal\0\0\0\0\0'),
  fail: (reply, error) => [
    ...reply.filter((message) => !'DCEZ'.includes(typeOf(message))),
    postgresMessage('E', `SERROR\0VERROR\0C${error}\0Minjected failure\0\0`),
    reply.at(-1) as Buffer,
  ],
}

function endOfRedisValue(data: Buffer, start: number): number {
  const lineEnd = start < data.length ? data.indexOf('\r\n', start) : -1
  if (lineEnd < 0) return NaN
  const [type, count] = [data.toString('latin1', start, start + 1), Number(data.toString('latin1', start + 1, lineEnd))]
  let end = lineEnd + 2
  if ('$='.includes(type) && count >= 0) return end + count + 2
  if ('*>~%'.includes(type)) for (let i = 0; i < count * (type === '%' ? 2 : 1); i++) end = endOfRedisValue(data, end)
  return end
}

const REDIS: Protocol = {
  length: (data) => endOfRedisValue(data, 0),
  isStatement: (message) => /evalsha/i.test(message.toString('latin1', 0, 24)),
  endsRequest: () => true,
  endsReply: () => true,
  noop: Buffer.from('*1\r\n$4\r\nping\r\n'),
  fail: (_, error) => [Buffer.from(`-${error}\r\n`)],
}

/** A proxy in front of a PostgreSQL or Redis server that disrupts one chosen statement. It does not support TLS. */
export class StatementProxy implements AsyncDisposable {
  readonly #target: URL
  readonly #protocol: Protocol
  readonly #sockets = new Set<Socket>()
  readonly #listener = createServer((client) => this.#forward(client))
  #armed: { readonly fault: StatementFault; skip: number } | undefined
  /** Resolves when the messages that a fault has held back are delivered. */
  #delivered: Promise<unknown> = Promise.resolve()

  private constructor(url: string) {
    this.#target = new URL(url)
    this.#protocol = url.startsWith('redis') ? REDIS : POSTGRES
  }

  static async to(url: string): Promise<StatementProxy> {
    const proxy = new StatementProxy(url)
    await once(proxy.#listener.listen(0, '127.0.0.1'), 'listening')
    return proxy
  }

  get url(): string {
    const url = new URL(this.#target)
    url.port = `${(this.#listener.address() as AddressInfo).port}`
    if (this.#protocol === POSTGRES) url.searchParams.set('sslmode', 'disable')
    return url.href
  }

  /** Applies a fault to the statement that follows the next `skip` ones. */
  arm(fault: StatementFault, skip: number): void {
    this.#armed = { fault, skip }
  }

  /** Returns whether the fault has struck. */
  async disarm(): Promise<boolean> {
    const hasStruck = this.#armed === undefined
    this.#armed = undefined
    await this.#delivered
    return hasStruck
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#listener.close()
    for (const socket of this.#sockets) socket.destroy()
  }

  #forward(client: Socket): void {
    const protocol = this.#protocol
    const server = connect(Number(this.#target.port), '127.0.0.1')
    const [toServer, toClient] = [new Outbox(server), new Outbox(client)]
    const texts = new StatementTexts()
    let [requests, replies] = [0, 0]
    let victim: { readonly fault: StatementFault; readonly index: number; readonly reply: Buffer[] } | undefined

    onMessages(client, protocol, true, (message) => {
      if (protocol === POSTGRES) texts.read(message)
      const fault = protocol.isStatement(message) ? this.#nextFault(texts.current) : undefined
      if (fault !== undefined) victim = { fault, index: requests, reply: [] }
      if (protocol.endsRequest(message)) requests++
      if (fault?.when !== 'before') return toServer.send(message)

      if (fault.action === 'cut' || fault.action === 'late') client.destroy()
      if (fault.action === 'delay' || fault.action === 'late') this.#delivered = toServer.hold()
      if (fault.action === 'cut') server.destroy()
      toServer.send(fault.action === 'fail' ? protocol.noop : message)
    })

    onMessages(server, protocol, false, (message) => {
      const struck = victim?.index === replies ? victim : undefined
      if (protocol.endsReply(message)) replies++
      if (struck === undefined) return toClient.send(message)
      const { fault, reply } = struck
      reply.push(message)
      if (!protocol.endsReply(message)) return

      if (fault.action === 'cut') client.destroy()
      if (fault.action === 'delay' && fault.when === 'after') this.#delivered = toClient.hold()
      toClient.send(Buffer.concat(fault.action === 'fail' ? protocol.fail(reply, fault.error as string) : reply))
    })

    for (const socket of [client, server]) this.#sockets.add(socket.setNoDelay().on('error', () => {}))
    client.on('close', () => toServer.end())
    server.on('close', () => toClient.end())
  }

  #nextFault(text: string): StatementFault | undefined {
    const armed = this.#armed
    if (armed === undefined || armed.fault.only?.test(text) === false || armed.skip-- > 0) return undefined
    this.#armed = undefined
    return armed.fault
  }
}

/** Follows PostgreSQL's Parse and Bind messages, to know the text of the statement that is executed next. */
class StatementTexts {
  current = ''
  readonly #byName = new Map<string, string>()

  read(message: Buffer): void {
    const [first = '', second = ''] = message.toString('latin1', 5).split('\0', 2)
    if (typeOf(message) === 'P') this.#byName.set(first, second)
    if (typeOf(message) === 'B') this.current = this.#byName.get(second) ?? ''
  }
}

/** Writes to a socket in order, with optional pauses. */
class Outbox {
  readonly #socket: Socket
  #queue: Promise<unknown> = Promise.resolve()

  constructor(socket: Socket) {
    this.#socket = socket
  }

  send(message: Buffer): void {
    this.#queue = this.#queue.then(() => this.#socket.write(message))
  }

  hold(): Promise<unknown> {
    this.#queue = this.#queue.then(() => sleep(DELAY_MS))
    return this.#queue
  }

  end(): void {
    this.#queue = this.#queue.then(() => this.#socket.end())
  }
}

function onMessages(socket: Socket, protocol: Protocol, hasGreeting: boolean, handle: (message: Buffer) => void): void {
  let [pending, isGreeting] = [Buffer.alloc(0), hasGreeting]
  socket.on('data', (data: Buffer) => {
    pending = Buffer.concat([pending, data])
    for (let length = protocol.length(pending, isGreeting); length <= pending.length; ) {
      handle(pending.subarray(0, length))
      ;[pending, isGreeting] = [pending.subarray(length), false]
      length = protocol.length(pending, false)
    }
  })
}
