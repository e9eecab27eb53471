import { OptionError } from '../../base/errors.ts'
import { machineId, programName, userId } from '../../base/os-process.ts'
import { internalsOf } from '../../node/internals.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import type { ValueReader } from '../../store/engine/stored-entry.ts'
import { isGuarded } from './admission.ts'
import { clientSuffix } from './incarnation.ts'
import { Replica } from './replication/raft/replica.ts'

const LOG_BOUNDS = { entries: 65_536, bytes: 64 * 1024 * 1024 }
/** A node with `keep: 'used'` never leads, so it does not retain applied entries for followers to catch up from. */
const NO_LOG = { entries: 0, bytes: 0 }
const MIN_COMPARED_BYTES = 256 * 1024

/** Creates the replica that a store's options describe. @throws OptionError */
export function createReplica(context: EngineContext, reader: ValueReader, secret: Uint8Array): Replica {
  checkOptions(context)
  const { clock, host, options, wallClock } = context
  const { storeRequests, storeRequestBytes, storeLeases } = internalsOf(host).limits
  const { maxEntries, maxBytes } = options
  return new Replica({
    self: host.name,
    client: host.name + clientSuffix(secret),
    members: options.members,
    profile: { machine: machineId(), user: userId(), program: programName().slice(0, 255) },
    openedAt: Math.max(0, Math.floor(wallClock())),
    isGuest: options.isGuest,
    loader: options.loader,
    lag: options.lag,
    heartbeat: options.heartbeat,
    lease: options.lease,
    wallOffset: () => wallClock() - clock.now(),
    durable: options.directory !== undefined,
    bounds: options.keep === 'used' ? NO_LOG : LOG_BOUNDS,
    limits: { requests: storeRequests, requestBytes: storeRequestBytes, leases: storeLeases },
    reader,
    cache:
      maxEntries === undefined && maxBytes === undefined
        ? undefined
        : {
            maxEntries: maxEntries ?? Number.POSITIVE_INFINITY,
            maxBytes: maxBytes ?? Number.POSITIVE_INFINITY,
            isExempt: (key) => isGuarded(context, key),
          },
    minComparedBytes: MIN_COMPARED_BYTES,
  })
}

function checkOptions({ host, options }: EngineContext): void {
  const { directory, keep, loader, members, heartbeat, lease } = options
  if (lease < 3 * heartbeat) throw new OptionError('lease', lease, 'at least three heartbeats')

  if (keep === 'used') {
    const needed =
      "keep: 'used' requires the `members` option, listing the nodes that keep all values but not this node"
    if (members?.includes(host.name) !== false) throw new OptionError('keep', keep, '', needed)
    const noDirectory = "keep: 'used' and `directory` are mutually exclusive: only members keep values on disk"
    if (directory !== undefined) throw new OptionError('keep', keep, '', noDirectory)
  }

  if (members === undefined || loader === undefined) return
  for (const name of loader) {
    if (!members.includes(name)) throw new OptionError('loader', name, 'one of the members')
  }
}
