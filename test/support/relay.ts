import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { onTestFinished } from 'vitest'

/** A node that a relay leads to. */
interface Target {
  readonly name: string
  readonly listening: { readonly port: number } | undefined
}

/**
 * Returns an address for `node` that leads through a relay on loopback, which lives until the end of the test. `handle`
 * gets the dialing node's first message with its length prefix, and both connections. By default it passes all bytes on.
 */
export async function behindRelay(
  node: Target,
  handle: (first: Buffer, dialer: Socket, acceptor: Socket) => void = passOn,
): Promise<string> {
  const sockets = new Set<Socket>()
  const relay = createServer((dialer) => {
    const acceptor = connect(node.listening?.port as number, '127.0.0.1').on('error', () => dialer.destroy())
    sockets.add(dialer).add(acceptor)
    dialer.on('error', () => acceptor.destroy())
    acceptor.once('connect', () => dialer.once('data', (first: Buffer) => handle(first, dialer, acceptor)))
  })
  onTestFinished(() => {
    relay.close()
    for (const socket of sockets) socket.destroy()
  })
  await once(relay.listen(0, '127.0.0.1'), 'listening')
  return `${node.name}:${(relay.address() as AddressInfo).port}`
}

export function passOn(first: Uint8Array, dialer: Socket, acceptor: Socket): void {
  acceptor.write(first)
  join(dialer, acceptor)
}

export function join(a: Socket, b: Socket): void {
  a.on('error', () => b.destroy()).pipe(b)
  b.on('error', () => a.destroy()).pipe(a)
}

/** Adds the length prefix of the handshake on TCP. */
export function framed(message: Uint8Array): Buffer {
  return Buffer.concat([Buffer.from([message.length >> 8, message.length & 0xff]), message])
}
