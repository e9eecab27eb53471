import { expect, it } from 'vitest'
import { MonitorCallbacks } from '../../../src/erlang/process/monitor-callbacks.ts'
import type { Process } from '../../../src/erlang/process/process.ts'
import { atom, Pid, Reference, tuple } from '../../../src/erlang/term/index.ts'

const refOf = (id: number): Reference => new Reference('a@host', [id, 0, 0], 1)
const downOf = (id: number) => tuple(atom('DOWN'), refOf(id), atom('process'), atom('any'), atom('noproc'))

it('a monitor calls back once, even for a dead process, and is released when it fires or is canceled', async () => {
  const [ALIVE, CANCELED, DEAD, REMOTE] = [1, 2, 3, 4]
  const [fired, removed]: [number[], Reference[]] = [[], []]
  const process = {
    monitor({ id }: Pid): Reference {
      if (id === DEAD) monitors.receive(downOf(id))
      return refOf(id)
    },
    demonitor: (ref: Reference) => removed.push(ref),
  }
  const monitors = new MonitorCallbacks(process as unknown as Process)
  const add = (id: number, node = 'a@host') => monitors.add(new Pid(node, id, 0, 1), () => fired.push(id))
  const [alive, canceled, , remote] = [add(ALIVE), add(CANCELED), add(DEAD), add(REMOTE, 'b@host')]

  canceled.cancel()
  monitors.dropNode(atom('b@host'))
  remote.cancel()
  await Promise.resolve()
  for (const id of [ALIVE, ALIVE, CANCELED]) monitors.receive(downOf(id))
  alive.cancel()
  expect([fired, removed, monitors.size]).toEqual([[REMOTE, DEAD, ALIVE], [refOf(CANCELED), refOf(REMOTE)], 0])
})
