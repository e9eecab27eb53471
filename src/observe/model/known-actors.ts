import type { ActorsReport } from '../../actors/host/report.ts'
import { perSecond } from '../report/meters.ts'
import type { ActorLoad } from '../schema/actors-view.ts'
import type { Report } from '../schema/report.ts'

/** The actors of one node, with rates computed from its consecutive reports. */
export class KnownActors {
  classes: readonly (ActorLoad & { readonly name: string })[] = []
  slowest: ActorsReport['slowest'] = []
  #previous: { readonly at: number; readonly turns: ReadonlyMap<string, number> } | undefined

  apply({ actors, at }: Pick<Report, 'actors' | 'at'>): void {
    const previous = this.#previous
    if (at === previous?.at) return

    const classes = actors?.classes ?? []
    const seconds = (at - (previous?.at ?? at)) / 1000
    this.classes = classes.map(({ turns, ...rest }) => {
      const tasks = { runningTasks: rest.runningTasks ?? 0, failingTasks: rest.failingTasks ?? 0 }
      return { ...rest, ...tasks, turns: perSecond(turns - (previous?.turns.get(rest.name) ?? 0), seconds) }
    })
    this.slowest = actors?.slowest ?? []
    this.#previous = { at, turns: new Map(classes.map(({ name, turns }) => [name, turns])) }
  }
}
