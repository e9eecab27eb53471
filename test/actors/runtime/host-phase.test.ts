import { describe, expect, it } from 'vitest'
import { decide, type Situation } from '../../../src/actors/runtime/host-phase.ts'

const PHASES = ['serving', 'grace', 'draining', 'stopping', 'left'] as const
const ACTIVITIES = ['idle', 'turns', 'working', 'finishing'] as const
const EVENTS = ['call', 'alarm', 'task', 'background-task'] as const

const ALL: Situation[] = PHASES.flatMap((phase) =>
  ACTIVITIES.flatMap((activity) =>
    EVENTS.flatMap((event) =>
      [true, false].flatMap((hasSuccessor) =>
        [true, false].map((isNested) => ({
          phase,
          activity,
          event,
          hasSuccessor,
          isNested,
          endangersHooks: false,
          runsTask: false,
        })),
      ),
    ),
  ),
)

/** The phase, the successor and the activity, then a verdict for each event. After a slash: if the event is nested. */
const TABLE = `
  serving   *    *          run         run     run     run
  grace     no   *          run         run     run     run
  grace     yes  idle       move        move    move    move
  grace     yes  turns      wait        wait    wait    wait
  grace     yes  working    run         run     run     run
  grace     yes  finishing  run         run     run     wait/run
  draining  yes  *          move        move    move    move
  draining  no   *          run         run     run     wait
  stopping  yes  *          move        move    move    move
  stopping  no   *          refuse/run  refuse  refuse  refuse
  left      yes  *          move        move    move    move
  left      no   *          refuse      refuse  refuse  refuse`

function lookUp({ activity, event, hasSuccessor, isNested, phase }: Situation): string | undefined {
  const key = [phase, hasSuccessor ? 'yes' : 'no', activity]
  const rows = TABLE.split('\n').map((line) => line.trim().split(/ +/))
  const row = rows.find((cells) => key.every((value, index) => cells[index] === '*' || cells[index] === value))
  return row?.[key.length + EVENTS.indexOf(event)]?.split('/').at(isNested ? -1 : 0)
}

const verdictsIf = (holds: (situation: Situation) => boolean) => [...new Set(ALL.filter(holds).map(decide))].sort()

describe('a host', () => {
  it('follows its table in every situation', () => {
    expect(ALL.filter((situation) => decide(situation) !== lookUp(situation))).toEqual([])
  })

  it('turns nothing away unless it can move, or the drain is over', () => {
    expect(verdictsIf(({ hasSuccessor }) => hasSuccessor)).not.toContain('refuse')
    expect(verdictsIf(({ hasSuccessor, phase }) => !hasSuccessor && phase !== 'stopping' && phase !== 'left')).toEqual([
      'run',
      'wait',
    ])
  })

  it('runs during a grace period whatever it would run without one', () => {
    expect(verdictsIf((each) => each.phase === 'grace' && decide({ ...each, phase: 'draining' }) === 'run')).toEqual([
      'run',
    ])
  })

  it('runs everything for an actor that its background work keeps from moving', () => {
    expect(verdictsIf(({ activity, phase }) => phase === 'grace' && activity === 'working')).toEqual(['run'])
  })

  it('keeps an actor that runs a task after the grace period, but starts only the tasks that it may be waiting for', () => {
    for (const each of ALL.filter(({ phase }) => phase === 'draining' || phase === 'stopping')) {
      const isHeldBack = each.event === 'background-task' && !each.isNested
      expect(decide({ ...each, runsTask: true })).toBe(isHeldBack ? 'wait' : 'run')
    }
  })

  it('protects slow `onStop` hooks only as the last host, and only after its grace period', () => {
    for (const each of ALL) {
      const isProtected = !each.hasSuccessor && each.phase !== 'serving' && each.phase !== 'grace'
      expect(decide({ ...each, endangersHooks: true })).toBe(isProtected ? 'refuse' : decide(each))
    }
  })

  it('refuses no nested call while it has actors', () => {
    expect(verdictsIf(({ event, isNested, phase }) => event === 'call' && isNested && phase !== 'left')).not.toContain(
      'refuse',
    )
  })
})
