import { hostname, networkInterfaces } from 'node:os'
import { systemClock } from '../base/clock.ts'
import { type ErrorCode, TsunagiError } from '../base/errors.ts'
import { isCliNode } from '../base/node-name.ts'
import { pause } from '../base/wait.ts'
import { listNames } from '../erlang/epmd/client.ts'
import { epmdEnvironment } from '../erlang/epmd/options.ts'
import type { TsunagiNode } from '../start/tsunagi.ts'
import { type CliNodeOptions, type ConnectivityOptions, withCliNode } from './cli-node.ts'

/** The local EPMD responds within milliseconds unless the process that serves it is hung. */
const EPMD_TIMEOUT_MS = 3000
/** Together, the retries outlast a failover of the embedded EPMD. */
const MAX_RETRIES = 3
const RETRY_DELAY_MS = 300

/** Error codes that result from a node, or the EPMD that it served, exiting at the wrong moment. */
const EXIT_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  'ERR_CONNECT_CLOSED',
  'ERR_CONNECT_EPMD',
  'ERR_CONNECT_NOT_REGISTERED',
  'ERR_CONNECT_REFUSED',
  'ERR_EPMD_PROTOCOL',
  'ERR_EPMD_UNREACHABLE',
])

/** Like {@link withCliNode}, for any node on this host. It looks again if the chosen node exits, as in a deploy. */
export async function withAnyLocalNode(
  options: CliNodeOptions,
  action: (cliNode: TsunagiNode, name: string) => Promise<void>,
  reach: ConnectivityOptions & { readonly signal: AbortSignal },
): Promise<void> {
  let hasConnected = false
  const connected: typeof action = (cliNode, name) => {
    hasConnected = true
    return action(cliNode, name)
  }

  for (let retries = 0; ; retries++) {
    try {
      return await withCliNode(await findLocalNode(options), options, connected, reach)
    } catch (error) {
      const mayHaveExited = error instanceof TsunagiError && EXIT_CODES.has(error.code)
      if (hasConnected || !mayHaveExited || retries === MAX_RETRIES) throw error
    }
    await pause(RETRY_DELAY_MS, systemClock, reach.signal, { keepAlive: true })
  }
}

/** Finds a local node that accepts a connection. EPMD omits the host part of names, so each local host is tried. */
async function findLocalNode(options: CliNodeOptions): Promise<string> {
  const { port } = options.epmdPort === undefined ? epmdEnvironment() : { port: options.epmdPort }
  const names = await listNames({ host: '127.0.0.1', port, timeout: Math.min(options.timeout, EPMD_TIMEOUT_MS) })
  const addresses = Object.values(networkInterfaces()).flatMap((all) => all ?? [])
  const hosts = new Set(['127.0.0.1', 'localhost', hostname(), ...addresses.map(({ address }) => address)])

  let failure: unknown
  for (const { name } of names) {
    for (const host of hosts) {
      const node = `${name}@${host}`
      if (isCliNode(node)) continue
      try {
        return await withCliNode(node, { ...options, timeout: 1000 }, async () => node)
      } catch (error) {
        // Prefer an error from a real node over the errors that come from guessing the wrong host name.
        if (failure === undefined || (isFromNode(error) && !isFromNode(failure))) failure = error
      }
    }
  }

  if (failure !== undefined) throw failure
  throw new TsunagiError(
    'ERR_NOT_FOUND',
    'no node is running on this host: specify one, as in tsunagi status app@10.0.0.5',
  )
}

/** Error codes that can result from connecting with the wrong host name. */
const WRONG_HOST_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  'ERR_CONNECT_HOST',
  'ERR_CONNECT_NOT_REGISTERED',
  'ERR_CONNECT_REFUSED',
  'ERR_CONNECT_TIMEOUT',
  'ERR_TIMEOUT',
])

function isFromNode(error: unknown): boolean {
  return error instanceof TsunagiError && !WRONG_HOST_CODES.has(error.code)
}
