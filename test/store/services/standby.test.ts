import { EventEmitter } from 'node:events'
import { expect, it, vi } from 'vitest'
import { batchWhileStandingBy } from '../../../src/store/services/standby.ts'

it.each(['it is stopped', 'the store closes'])(
  'a standby batches only while others run the service, until %s',
  (end) => {
    let nodes = ['b']
    const scope = Object.assign(new EventEmitter(), { members: () => nodes.map((node) => ({ node })) })
    const [batchChanges, onClose] = [vi.fn(), vi.fn()]
    const host = { name: 'a', pg: () => scope }
    const stop = batchWhileStandingBy(host as never, { engine: { batchChanges }, onClose } as never, 'stock')
    const change = (event: string, ...instances: string[]): void => {
      nodes = instances
      scope.emit(event)
    }

    change('join', 'b', 'a')
    change('leave')
    change('join', 'c')
    if (end === 'it is stopped') stop()
    else onClose.mock.lastCall?.[0]()
    expect([batchChanges.mock.calls.flat(), scope.eventNames()]).toEqual([[true, false, false, true, false], []])
  },
)
