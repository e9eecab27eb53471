import { isLongHost } from '../base/node-name.ts'
import { LoadBalancer } from '../calls/balancer.ts'
import { CallChannel } from '../calls/channel.ts'
import { ModuleDirectory } from '../calls/modules.ts'
import { SelectorCalls } from '../calls/selector.ts'
import type { NodeCore } from '../node/node-core.ts'
import type { ServerHandlers } from '../process/gen-server.ts'
import { atom, isTuple, type Term, tuple } from '../term/index.ts'
import { Global } from './global/global.ts'
import { NameServer } from './global/name-server.ts'
import type { ErlangCall } from './mesh/learned-names.ts'
import { Mesh } from './mesh/mesh.ts'
import { PgScopeRegistry } from './pg/pg-scope.ts'
import type { NodeFinder } from './pg/scope-server.ts'
import { ExposedRegistry, exposeBuiltins } from './rpc/exposed.ts'
import { Rex } from './rpc/rex.ts'
import { Rpc } from './rpc/rpc.ts'
import { RpcRunner } from './rpc/rpc-server.ts'
import { SpawnRequests } from './rpc/spawn-requests.ts'
import { ServiceHost } from './service-host.ts'

/** Timeout for asking a BEAM node whether it has `pg:monitor/2`. */
const PROBE_TIMEOUT_MS = 1000

/** The services that every node runs: the equivalent of OTP's `kernel` application, plus the mesh. */
export class Kernel {
  readonly exposed = new ExposedRegistry()
  readonly rpc: Rpc
  readonly mesh: Mesh
  readonly pg: PgScopeRegistry
  readonly modules: ModuleDirectory
  readonly host: ServiceHost
  readonly global: Global

  constructor(core: NodeCore) {
    const { name, netTickTime, visible } = core.options
    // The server has no `init`, so starting it cannot fail.
    void core.processes.start(netKernel(isLongHost(name.host), netTickTime), { name: 'net_kernel', terms: {} })
    exposeBuiltins(this.exposed, netTickTime, (kind) => core.nodes(kind))

    const runner = core.add(new RpcRunner(core, this.exposed))
    core.add(new SpawnRequests(core, runner))
    new Rex(core, runner)
    this.rpc = new Rpc(core, runner)

    const ask: ErlangCall = (peer, fn, args, timeout) => this.rpc.call(peer.name, 'erlang', fn, args, { timeout })
    this.mesh = core.add(new Mesh(core, ask))
    core.add(this.rpc)

    const finder: NodeFinder = {
      canMonitor: async (peer) => {
        if (core.peers.find(peer)?.ours !== false) return false
        const asked = ask(peer, 'function_exported', [atom('pg'), atom('monitor_scope'), 1], PROBE_TIMEOUT_MS)
        return (await asked.catch(() => false)) === true
      },
      found: (name, peer) => this.mesh.found(name, peer),
    }
    this.pg = core.add(new PgScopeRegistry(core, visible ? undefined : finder))

    const calls = core.add(new CallChannel(core))
    const balancer = core.add(new LoadBalancer(core))
    this.modules = new ModuleDirectory(calls, balancer, this.exposed, this.pg)
    const selectors = new SelectorCalls(core, balancer, this.rpc)

    this.host = core.add(new ServiceHost(core, this.mesh, calls, selectors))
    this.global = new Global(visible ? core.add(new NameServer(core, this)) : undefined)
  }
}

const YES = atom('yes')
const IS_AUTH = atom('is_auth')
const LONG_NAMES = atom('longnames')
const TICK_TIME = atom('ticktime')
const IGNORED = atom('ignored')
const SPAWNS = new Set<Term>([atom('spawn'), atom('spawn_link'), atom('spawn_opt')])
const CANNOT_SPAWN = tuple(atom('EXIT'), tuple(atom('notsup'), []))
const NOT_SUPPORTED = tuple(atom('error'), atom('not_supported'))

/**
 * The `net_kernel` server. `net_adm:ping` calls it with `{is_auth, Node}`, and disconnects if the reply is not `yes`.
 * Pre-OTP 23 spawn requests fail with `notsup`, as in OTP. Only the local application may connect, disconnect or allow
 * nodes, so all other requests immediately get an error. OTP does not reply to unknown requests.
 *
 * @param longNames whether this node has a long name
 * @param netTickTime in milliseconds, the reply to `ticktime`; `Infinity`: there are no ticks
 */
export function netKernel(longNames: boolean, netTickTime: number): ServerHandlers {
  return {
    handleCall(request: Term): Term {
      if (request === LONG_NAMES) return longNames
      if (request === TICK_TIME) return Number.isFinite(netTickTime) ? Math.round(netTickTime) : IGNORED
      if (!isTuple(request)) return NOT_SUPPORTED
      if (request.length === 2 && request[0] === IS_AUTH) return YES
      return SPAWNS.has(request[0]) ? CANNOT_SPAWN : NOT_SUPPORTED
    },
    handleCast() {},
    handleInfo() {},
  }
}
