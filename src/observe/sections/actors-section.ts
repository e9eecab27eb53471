import type { ClusterModel } from '../model/cluster-model.ts'
import type { KnownNode } from '../model/known-node.ts'
import type { ActorClassView, ActorLoad, ActorsView } from '../schema/actors-view.ts'
import { groupByName } from './parts.ts'

const MAX_CLASSES = 100
const MAX_SLOW_ACTORS = 20

/** Merges the actors that each node reports. */
export function buildActors(model: ClusterModel): ActorsView {
  const groups = groupByName(model, ({ isTsunagi, reports }) => (isTsunagi ? reports.actors.classes : []))
  const classes = groups.slice(0, MAX_CLASSES).map(([name, parts]): ActorClassView => {
    const hosts = parts.map(({ node, part: { name: _, ...load } }) => ({ node: node.name, ...load }))
    return {
      name,
      actors: sum(hosts, 'actors'),
      turns: sum(hosts, 'turns'),
      queued: sum(hosts, 'queued'),
      runningTasks: sum(hosts, 'runningTasks'),
      failingTasks: sum(hosts, 'failingTasks'),
      nodes: hosts,
    }
  })

  const slowest = reportingHosts(model)
    .flatMap(({ name, reports }) => reports.actors.slowest.map((actor) => ({ node: name, ...actor })))
    .sort((a, b) => b.durationMs - a.durationMs)
    .slice(0, MAX_SLOW_ACTORS)

  return { classes, total: groups.length, slowest }
}

/** Counts the live actors in the cluster. Returns null if no node hosts a class. */
export function countActors(model: ClusterModel): number | null {
  const classes = reportingHosts(model).flatMap(({ reports }) => reports.actors.classes)
  return classes.length === 0 ? null : sum(classes, 'actors')
}

function reportingHosts(model: ClusterModel): KnownNode[] {
  return model.reporting().filter(({ isTsunagi, reports }) => isTsunagi && reports.actors.classes.length > 0)
}

/** Rates have one decimal place, and rounding removes the floating-point error from their sum. */
function sum(loads: readonly ActorLoad[], key: keyof ActorLoad): number {
  return Math.round(loads.reduce((total, load) => total + load[key], 0) * 10) / 10
}
