/** @module-tag slow */
import { afterEach, describe, expect, it, vi } from 'vitest'
import { Backlog } from '../../../src/actors/activation/backlog.ts'
import { ActorState } from '../../../src/actors/activation/state.ts'
import { BackgroundRun } from '../../../src/actors/api/background-run.ts'
import { HostWatcher } from '../../../src/actors/caller/sockets/gateway.ts'
import { Connections } from '../../../src/actors/connections/connections.ts'
import { HostedConnection } from '../../../src/actors/connections/hosted-connection.ts'
import { HostDeparture } from '../../../src/actors/host/departure.ts'
import { ActorHost } from '../../../src/actors/host/host.ts'
import { ActorRecord } from '../../../src/actors/records/record.ts'
import { ReplyCache } from '../../../src/actors/records/reply-cache.ts'
import { BackgroundWork } from '../../../src/actors/runtime/background.ts'
import { Turn } from '../../../src/actors/runtime/turn.ts'
import { HostedStorage } from '../../../src/actors/storage/storage.ts'
import { TaskHandover } from '../../../src/actors/tasks/task-handover.ts'
import { TaskStore } from '../../../src/actors/tasks/task-store.ts'
import { TaskTurns } from '../../../src/actors/tasks/task-turns.ts'
import { reportSearch, seed } from '../../support/seed.ts'
import type { ModelTurn } from './model.ts'
import { checkProgram } from './run-program.ts'

/** The number of programs. `npm run check:actors` runs many more. */
const RUNS = Number(process.env.TSUNAGI_MODEL_RUNS ?? 40)

afterEach(() => void vi.restoreAllMocks())

describe('random actor programs', () => {
  it('behave like the model of the manual', { timeout: 60_000 + RUNS * 1000 }, async () => {
    const committed = new Map<string, number>()
    for (let run = 0; run < RUNS; run++) {
      for (const { cause, isCommitted, script } of await checkProgram(seed + run)) {
        const kinds = isCommitted ? [cause.kind, ...script.map(([kind]) => kind)] : []
        for (const kind of kinds) committed.set(kind, (committed.get(kind) ?? 0) + 1)
      }
    }

    const seen = Object.fromEntries(committed)
    reportSearch(`Actor model, ${RUNS} programs from seed ${seed}: ${JSON.stringify(seen)}`)
    // Programs in which nothing happens would prove nothing.
    const expected = [
      'call',
      'onMessage',
      'onReattach',
      'onAlarm',
      'runExclusive',
      'task',
      'put',
      'read',
      'background',
      'delete',
    ]
    expect(expected.filter((kind) => (seen[kind] ?? 0) < RUNS / 4)).toEqual([])
  })

  it('drop a large reply that is stored only because of a later call', async () => {
    await expect(checkProgram(20_260_995)).resolves.toBeDefined()
  })

  it('run no queued turn after a deletion that happens while the actor stops', async () => {
    await expect(checkProgram(495_736_997)).resolves.toBeDefined()
  })

  it('stay deleted if a later start only deletes a key', async () => {
    await expect(checkProgram(1_745_164_092)).resolves.toBeDefined()
  })

  it('keep answering under overload although the actor keeps restarting', async () => {
    await expect(checkProgram(7785)).resolves.toBeDefined()
  })

  it('keep an actor whose host lacks a due task', async () => {
    await expect(checkProgram(514)).resolves.toBeDefined()
  })

  it('keep an actor while the only host with its task is frozen', async () => {
    await expect(checkProgram(459_458_896)).resolves.toBeDefined()
  })

  it('move an actor that its leaving host stopped during the claim', async () => {
    await expect(checkProgram(1_769_297_421)).resolves.toBeDefined()
  })

  it('ignore a deletion by the background work of an outdated run', async () => {
    await expect(checkProgram(2_134_850_618)).resolves.toBeDefined()
  })

  it('do the same for the same seed', async () => {
    const summarize = (turns: readonly ModelTurn[]) => turns.map(({ cause, data, outcome }) => [cause, data, outcome])
    expect(summarize(await checkProgram(seed))).toEqual(summarize(await checkProgram(seed)))
  })
})

function disable<T extends object>(prototype: T, method: keyof T & string, result?: unknown): void {
  vi.spyOn(prototype as Record<string, () => unknown>, method as string).mockReturnValue(result)
}

function reverseTasks(): void {
  const { runSeries } = TaskTurns.prototype
  vi.spyOn(TaskTurns.prototype, 'runSeries').mockImplementation(function (this: TaskTurns, steps) {
    return runSeries.call(this, steps.toReversed())
  })
}

function keepSignalsLive(): void {
  const { addEffect } = Turn.prototype
  vi.spyOn(Turn.prototype, 'addEffect').mockImplementation(function (this: Turn, effect) {
    if (effect.keep !== undefined) delete effect.ended
    addEffect.call(this, effect)
  })
}

function refuseDuringGrace(): void {
  const { route } = HostDeparture.prototype
  vi.spyOn(HostDeparture.prototype, 'route').mockImplementation(function (this: HostDeparture, ...args) {
    return this.phase === 'grace' ? 'refuse' : route.apply(this, args)
  })
}

const MUTATIONS: readonly [without: string, violation: RegExp, apply: () => void][] = [
  ['the rollback of the state', /saw the state/, () => disable(ActorState.prototype, 'rollBack')],
  ['the deletion of data', /saw the (state|storage)/, () => disable(ActorRecord.prototype, 'clear')],
  ['the rollback of storage writes', /saw the storage/, () => disable(HostedStorage.prototype, 'rollBack')],
  ['moves during a grace period', /but kept the actor/, refuseDuringGrace],
  ['a last host that keeps serving', /has no other host/, refuseDuringGrace],
  ['stored replies', /changed the data after/, () => disable(ReplyCache.prototype, 'toStored', [])],
  ['background work', /dropped silently/, () => disable(BackgroundWork.prototype, 'committed')],
  ['the cancellation of tasks', /after it was gone/, () => disable(TaskStore.prototype, 'delete')],
  ['the order of tasks', /before the earlier task/, reverseTasks],
  ['aborts for canceled tasks', /had a live signal/, keepSignalsLive],
  ['the guard against outdated runs', /after it was gone/, () => disable(BackgroundRun.prototype, 'mayChange', true)],
  ['handovers for unknown tasks', /has not run/, () => disable(TaskHandover.prototype, 'update')],
  ['wakes for tasks', /has not run/, () => disable(ActorHost.prototype, 'wakeTasks', Promise.resolve())],
  ['the check of kept data', /saw the data of/, () => disable(HostedConnection.prototype, 'checkData', false)],
  ['receipts for large replies', /still being written/, () => disable(ReplyCache.prototype, 'acknowledge')],
  ['estimates of durations', /overloaded/, () => disable(Backlog.prototype, 'mustReject', false)],
  ['the watch on frozen hosts', /hears no ticks/, () => disable(HostWatcher.prototype, 'start')],
  ['the sweep of connections', /hears no ticks/, () => disable(Connections.prototype, 'sweep', false)],
  [
    'the memory of deletions',
    /came back/,
    () => void vi.spyOn(ActorRecord.prototype, 'expires', 'get').mockReturnValue(false),
  ],
]

describe('the model', { tags: ['long'], timeout: 300_000 }, () => {
  it.for(MUTATIONS)('finds a violation without %s', async ([, violation, apply]) => {
    apply()

    let found = ''
    for (let run = 0; run < 2000 && !violation.test(found); run++) {
      found = await checkProgram(run).then(
        () => '',
        (error: Error) => error.message,
      )
      // Spies remember their calls.
      vi.clearAllMocks()
    }

    expect(found).toMatch(violation)
    expect(found).toMatch(/The program of seed \d+:\n\{"conditions"/)
  })
})
