// An actor's state and the data of each connection are stored apart. An object that several of them contain, as after
// `this.state.players[name] = connection.data`, is recorded here, so that it is still one object after a restart.
import { applyLinks, type Link, type ObjectGraph, type Part, pathOf } from '../records/object-graph.ts'

/** The key of the links among the connections' keys. It is no connection's id, because those contain a dot. */
export const LINKS_KEY = 'links'
/** The first step of a path into the state. A path into a connection's data starts with its id. This is a stored format. */
const STATE = 'state'

/** Returns the links between the values. The state comes first, so it keeps its own objects when they are linked again. */
export function findSharedObjects(state: ObjectGraph, data: Iterable<readonly [id: string, ObjectGraph]>): Link[] {
  const found = new Map<object, readonly [owner: string, Part]>()
  const links: Link[] = []
  for (const [owner, { parts }] of [[STATE, state] as const, ...data]) {
    for (const part of parts) {
      const first = found.get(part.object)
      if (first === undefined) found.set(part.object, [owner, part])
      // Linking an object also links everything inside it. Frozen constants are not linked, as within one value.
      else if (!Object.isFrozen(part.object) && !isLinked(part.parent, owner)) {
        links.push([
          [first[0], ...pathOf(first[1])],
          [owner, ...pathOf(part)],
        ])
      }
    }
  }
  return links

  function isLinked(part: Part | undefined, owner: string): boolean {
    return part !== undefined && found.get(part.object)?.[0] !== owner && !Object.isFrozen(part.object)
  }
}

/** Links freshly decoded values again. Returns the data of each connection that has a part in a link. */
export function linkSharedObjects(
  links: readonly Link[],
  state: unknown,
  dataOf: (id: string) => unknown,
): Map<string, unknown> {
  const ids = new Set(links.flat().map(([owner]) => owner as string))
  ids.delete(STATE)
  const values: Record<string, unknown> = {
    ...Object.fromEntries(Array.from(ids, (id) => [id, dataOf(id)])),
    [STATE]: state,
  }
  applyLinks(values, links)
  return new Map(Array.from(ids, (id) => [id, values[id]]))
}
