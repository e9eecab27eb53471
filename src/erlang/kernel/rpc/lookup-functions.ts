import type { NodeCore } from '../../peers/node-core.ts'
import { ErlangError } from '../../process/exit-reason.ts'
import { type Atom, atom, isAtom, Pid, type Term } from '../../term/index.ts'
import { ExposedRegistry, NODE_KINDS, nodeListFunction } from './exposed.ts'

/**
 * The functions that BEAM code calls through `erpc` to look up another node's name, peers and processes. They have their
 * own registry, so that an application can expose the same names.
 */
export function lookupFunctions(core: NodeCore): ExposedRegistry {
  const { processes, self } = core
  const isAlive = (pid: Term): boolean => {
    if (!(pid instanceof Pid) || pid.nodeAtom !== self) throw new ErlangError(atom('badarg'))
    return processes.isAlive(pid)
  }
  const whereis = (name: Term): Pid | undefined => {
    // These values stand for atoms, but no process can be registered under them.
    if (name === null || name === undefined || typeof name === 'boolean') return undefined
    if (!isAtom(name)) throw new ErlangError(atom('badarg'))
    return processes.whereis(name)
  }
  const whereisOrNil = (name: Term): Pid | null => whereis(name) ?? null
  const whereisOrUndefined = (name: Term): Pid | Atom => whereis(name) ?? atom('undefined')
  const node = (): Atom => self
  const list = nodeListFunction([...NODE_KINDS, 'this'], (kind) => (kind === 'this' ? [self.name] : core.nodes(kind)))

  const registry = new ExposedRegistry()
  const options = { terms: {} }
  registry.expose('erlang', { is_process_alive: isAlive, whereis: whereisOrUndefined, node }, options)
  registry.expose('Elixir.Node', { self: node, list }, options)
  registry.expose('Elixir.Process', { 'alive?': isAlive, whereis: whereisOrNil }, options)
  registry.expose('Elixir.GenServer', { whereis: (to: Term) => (to instanceof Pid ? to : whereisOrNil(to)) }, options)
  return registry
}
