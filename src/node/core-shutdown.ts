// The part that every node plays in its shutdown: its connections, processes and calls.
import { LogThrottle } from '../base/log-throttle.ts'
import type { CallChannel } from '../calls/channel.ts'
import { methodsOf } from '../calls/provider/served-calls.ts'
import type { Mesh } from '../erlang/kernel/mesh/mesh.ts'
import type { PgScopeRegistry } from '../erlang/kernel/pg/pg-scope.ts'
import type { NodeCore } from '../erlang/peers/node-core.ts'
import { Shutdown, type ShutdownParticipant } from './shutdown.ts'
import { WITHDRAW_MS } from './shutdown-phases.ts'

/** How often a leaving node looks for unresponsive peers. */
const SILENT_PEERS_CHECK_MS = 1500

export function createShutdown(core: NodeCore, mesh: Mesh, calls: CallChannel): Shutdown {
  const shutdown = new Shutdown({
    clock: core.options.clock,
    logger: core.options.logger,
    announce: (work) => mesh.announceWork(work),
    peerWork: () => [...core.peers.connectors].flatMap(({ link, remainingWork }) => (link ? remainingWork : [])),
  })

  const hasOutput = (): boolean => [...core.peers.links].some(({ stats }) => stats.queuedBytes > 0)
  shutdown.add({ has: (kind) => (kind === 'call' && core.busy) || (kind === 'output' && hasOutput()) })
  shutdown.add({
    has: (kind) => (kind === 'call' && calls.hasCalls) || (kind === 'transfer' && calls.hasTransfers),
    advance: () => shutdown.movesQueuedCalls && calls.moveQueued(),
  })
  shutdown.add(acceptedCalls(core, calls))
  shutdown.add(earlierCalls(calls))
  shutdown.add(silentPeerReporter(core))

  const cancelCalls = (): Promise<void> => {
    // A call that is only cleaning up is not canceled, and may yet finish.
    const unfinished = calls.served.list().filter((call) => !call.isFinished)
    const names = methodsOf(unfinished)
    const what =
      names.length > 0
        ? 'calls were canceled'
        : 'outgoing calls, global transactions, or calls to GenServers and RPC functions, had not finished'
    if (core.busy || calls.hasTransfers || unfinished.some((call) => call.delaysLeave)) shutdown.cutShort(what, names)
    return calls.cancelRunning()
  }
  const onCutShort = (): boolean => shutdown.cutShort('canceled calls did not stop in time', calls.running)
  shutdown.during('handover', cancelCalls, { onCutShort })

  const onKill = (): boolean => shutdown.cutShort('GenServers were killed')
  shutdown.during('servers', () => core.processes.stopServers(shutdown.serversMs, onKill))
  return shutdown
}

/** Stops new work from reaching a node. Its connections stay up, and running work can still use them. */
export function withdrawNode(core: NodeCore, calls: CallChannel, pg: PgScopeRegistry, mesh: Mesh): Promise<void> {
  core.peers.leave()
  calls.isLeaving = true
  pg.leave()
  mesh.leave()
  return core.stopListening(WITHDRAW_MS)
}

function acceptedCalls(core: NodeCore, { served }: CallChannel): ShutdownParticipant {
  let earlier: WeakSet<object> | undefined
  const isRunning = (): boolean =>
    served.some((call) => call.delaysLeave && (call.caller !== core.self.name || earlier?.has(call) === true))
  return {
    has: (kind) => kind === 'accepted-call' && (core.busy || isRunning()),
    advance(phase) {
      if (phase === 'withdraw') earlier ??= new WeakSet(served.list())
    },
  }
}

function earlierCalls({ served }: CallChannel): ShutdownParticipant {
  let earlier: WeakSet<object> | undefined
  /** Spares every later lock a search through all calls. */
  let haveEnded = false
  const isRunning = (): boolean =>
    !haveEnded &&
    served.some((call) => call.delaysLeave && call.scopeState !== 'streaming' && earlier?.has(call) === true)
  return {
    has: (kind) => kind === 'earlier-call' && isRunning(),
    advance(phase) {
      if (phase === 'intake') return
      earlier ??= new WeakSet(served.list())
      haveEnded = !isRunning()
    },
  }
}

/** Names each unresponsive peer once if leaving takes long. */
function silentPeerReporter({ health, options: { clock, logger }, peers }: NodeCore): ShutdownParticipant {
  const logThrottle = new LogThrottle()
  let checkedAt: number | undefined
  return {
    has: () => false,
    advance: () => {
      checkedAt ??= clock.now()
      if (clock.now() - checkedAt < SILENT_PEERS_CHECK_MS) return
      checkedAt = clock.now()

      for (const peer of Array.from(peers.links, (link) => link.peer.name)) {
        health.probe(peer)
        if (!health.isSuspect(peer) || !logThrottle.once(peer)) continue
        logger.warn({ peer }, `leave() is still waiting, and ${peer} does not respond: it may be frozen or overloaded`)
      }
    },
  }
}
