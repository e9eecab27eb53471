// The `servers` option of `node.leave()`.
//
// Node.js forgets a socket once it is upgraded, so neither `server.close()` nor `closeAllConnections()` ends a WebSocket.
// Libraries such as http-terminator solve that by watching a server from its start, but `leave()` is given its servers only
// at the end. So this file follows the sockets of every HTTP server in the process, through a diagnostics channel.
import { subscribe } from 'node:diagnostics_channel'
import type { Server } from 'node:http'
import type { Socket } from 'node:net'
import type { Clock } from '../base/clock.ts'
import { closeInTurns } from '../base/close-in-turns.ts'
import { type Check, instance, listOf } from '../base/options.ts'
import type { Shutdown } from './shutdown.ts'

/** How often keep-alive connections are checked. `server.close()` ends only those that are idle at that moment. */
const SWEEP_INTERVAL_MS = 100
/** Browsers and proxies connect in advance. A connection that has sent nothing for this long counts as idle. */
const UNUSED_CONNECTION_MS = 1000
/** How long the client of an upgraded socket has to close its side, and how long `close` listeners get after that. */
const UPGRADED_CLOSE_MS = 500

/** Each server's open sockets. */
const openSockets = new WeakMap<object, Set<Socket>>()
let isFollowing = false

const isHttpServer = (value: object): boolean => 'closeIdleConnections' in value

export const checkServers: Check<readonly Server[]> = listOf(
  (value, option) => instance<Server>(value, option, 'a server of node:http or node:https', isHttpServer),
  'HTTP servers',
)

/** Starts following the connections that HTTP servers accept from now on. Idempotent. */
export function followHttpSockets(): void {
  if (isFollowing) return
  isFollowing = true
  subscribe('net.server.socket', (message) => accepted((message as { socket: Socket }).socket))
}

function accepted(socket: Socket): void {
  const server: Server | undefined = Reflect.get(socket, 'server')
  if (server === undefined || !isHttpServer(server)) return

  const sockets = openSockets.get(server) ?? new Set()
  const add = (added: Socket): void => void sockets.add(added.once('close', () => sockets.delete(added)))
  // HTTPS runs on a second socket, which wraps the accepted one after the handshake.
  if (!Reflect.has(server, 'setSecureContext')) add(socket)
  else if (!openSockets.has(server)) server.on('secureConnection', add)
  openSockets.set(server, sockets)
}

const socketsOf = (server: Server): Socket[] => [...(openSockets.get(server) ?? [])]

/** Node.js takes the HTTP parser off a socket when it upgrades it. */
const upgradedSocketsOf = (server: Server): Socket[] => socketsOf(server).filter((it) => !Reflect.get(it, 'parser'))

/**
 * Calls a method that closes idle connections. Node.js counts a connection as idle once its response has called `end()`, even
 * if most of the body is still unsent, and has no way to exempt one. So such sockets ignore `destroy()` during the call.
 */
function sparingUnsentData(server: Server, closeIdle: () => void): void {
  const sending = socketsOf(server)
    .filter(({ writableLength }) => writableLength > 0)
    .map((socket) => ({ socket, destroy: socket.destroy }))
  for (const { socket } of sending) socket.destroy = () => socket
  try {
    closeIdle()
  } finally {
    for (const { socket, destroy } of sending) socket.destroy = destroy
  }
}

/** Makes a leaving node finish a server's requests before anything that they may need stops, and close its upgraded sockets. */
export function drainAtLeave(server: Server, shutdown: Shutdown, clock: Clock): void {
  const sleep = (ms: number): Promise<void> => new Promise((resolve) => clock.after(ms, resolve, { keepAlive: true }))
  let isDrained = false
  // A later call of `leave()` can add a server after the time for requests, which then get as long as calls.
  const [kind, cutPhase] = shutdown.hasReached('grace')
    ? (['transfer', 'handover'] as const)
    : (['request', 'grace'] as const)

  const finishRequests = async (): Promise<void> => {
    const startedAt = clock.now()
    const closed = new Promise((resolve) => sparingUnsentData(server, () => server.close(resolve))).then(
      () => (isDrained = true),
    )
    server.prependListener('request', (_, response) => response.setHeader('Connection', 'close'))

    while (!isDrained && !shutdown.hasReached(cutPhase)) {
      await Promise.race([closed, sleep(SWEEP_INTERVAL_MS)])
      sparingUnsentData(server, () => server.closeIdleConnections())
      if (clock.now() - startedAt >= UNUSED_CONNECTION_MS)
        for (const socket of socketsOf(server)) if (socket.bytesRead === 0) socket.destroy()
      if (await hasOnlyUpgradedSockets(server)) isDrained = true
    }
  }
  const cutRequests = async (): Promise<void> => {
    if (!isDrained) shutdown.cutShort('HTTP requests had not finished')
    server.closeAllConnections()
  }
  const closeUpgradedSockets = async (): Promise<void> => {
    const sockets = upgradedSocketsOf(server)
    if (sockets.length === 0) return
    // Destroying a socket could discard its close frame. The application may still write to it, which must not throw.
    await closeInTurns(sockets, (socket) => socket.on('error', () => {}).writable && socket.end())
    await sleep(UPGRADED_CLOSE_MS)
    if (sockets.some(({ destroyed, writableLength }) => !destroyed && writableLength > 0))
      shutdown.cutShort('upgraded sockets had unsent data')
    await closeInTurns(sockets, (socket) => socket.destroy())
    await sleep(UPGRADED_CLOSE_MS)
  }

  shutdown.during('intake', finishRequests, { kind })
  shutdown.during(cutPhase, cutRequests)
  // By then, the listeners for `leaving` have closed their own WebSockets with a close code, and actors' sockets are first in line.
  shutdown.during('drain', closeUpgradedSockets, { kind: 'socket' })
}

/** Connections from before {@link followHttpSockets} are unknown, so they count as requests. */
async function hasOnlyUpgradedSockets(server: Server): Promise<boolean> {
  if (upgradedSocketsOf(server).length === 0) return false
  const count = await new Promise<number>((resolve) => server.getConnections((_, open) => resolve(open)))
  return count <= upgradedSocketsOf(server).filter(({ destroyed }) => !destroyed).length
}
