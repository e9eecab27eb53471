import type { NodeCore } from '../../peers/node-core.ts'
import { ErlangError } from '../../process/exit-reason.ts'
import { atom, isAtom, Pid, type Term } from '../../term/index.ts'
import { ExposedRegistry } from './exposed.ts'

/**
 * The functions that BEAM code calls through `erpc` to look up a process on another node, because `Process.alive?` and
 * `Process.whereis` work only locally. They have their own registry, so that an application can expose the same names.
 */
export function processFunctions({ processes, self }: NodeCore): ExposedRegistry {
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

  const registry = new ExposedRegistry()
  const options = { terms: {} }
  registry.expose('erlang', { is_process_alive: isAlive, whereis }, options)
  registry.expose('Elixir.Process', { 'alive?': isAlive, whereis: whereisOrNil }, options)
  registry.expose('Elixir.GenServer', { whereis: (to: Term) => (to instanceof Pid ? to : whereisOrNil(to)) }, options)
  return registry
}
