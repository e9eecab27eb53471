import { isLongHost } from '../base/node-name.ts'
import { LoadBalancer } from '../calls/caller/balancer.ts'
import { SelectorCalls } from '../calls/caller/selector.ts'
import { CallChannel } from '../calls/channel.ts'
import { ModuleDirectory } from '../calls/modules.ts'
import { type Global, GlobalImpl } from '../erlang/kernel/global/global.ts'
import { NameServer } from '../erlang/kernel/global/name-server.ts'
import type { ErlangCall } from '../erlang/kernel/mesh/learned-names.ts'
import { Mesh } from '../erlang/kernel/mesh/mesh.ts'
import { netKernel } from '../erlang/kernel/net-kernel.ts'
import { PgScopeRegistry } from '../erlang/kernel/pg/pg-scope.ts'
import type { NodeFinder } from '../erlang/kernel/pg/scope-server.ts'
import { ExposedRegistry, exposeBuiltins } from '../erlang/kernel/rpc/exposed.ts'
import { Rex } from '../erlang/kernel/rpc/rex.ts'
import { Rpc } from '../erlang/kernel/rpc/rpc.ts'
import { RpcRunner } from '../erlang/kernel/rpc/rpc-server.ts'
import { SpawnRequests } from '../erlang/kernel/rpc/spawn-requests.ts'
import type { NodeCore } from '../erlang/peers/node-core.ts'
import { atom } from '../erlang/term/index.ts'
import { NodeInternals } from './node-internals.ts'

/** Timeout for asking a BEAM node whether it has `pg:monitor/2`. */
const PROBE_TIMEOUT_MS = 1000

/** The services that every node runs: the equivalent of OTP's `kernel` application, the mesh and typed calls. */
export class NodeServices {
  readonly exposed = new ExposedRegistry()
  readonly rpc: Rpc
  readonly mesh: Mesh
  readonly pg: PgScopeRegistry
  readonly modules: ModuleDirectory
  readonly host: NodeInternals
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
        // OTP 25.0 has no group monitors, and its scope would crash on a request for one.
        const asked = ask(peer, 'function_exported', [atom('pg'), atom('monitor_scope'), 1], PROBE_TIMEOUT_MS)
        return (await asked.catch(() => false)) === true
      },
      found: (name, peer) => this.mesh.found(name, peer),
    }
    this.pg = core.add(new PgScopeRegistry(core, this.mesh.groups, visible ? undefined : finder))

    const calls = core.add(new CallChannel(core))
    const balancer = core.add(new LoadBalancer(core))
    this.modules = new ModuleDirectory(calls, balancer, this.exposed, this.pg, this.mesh.groups)
    const selectors = new SelectorCalls(core, balancer, this.rpc)

    this.host = core.add(new NodeInternals(core, this.mesh, calls, selectors))
    this.global = new GlobalImpl(visible ? core.add(new NameServer(core, this)) : undefined)
  }
}
