// What the encoder accepts, but would not be the same after an actor's restart.
import { types as nodeTypes } from 'node:util'
import { EncodeError } from '../../erlang/term/errors.ts'
import type { TypeRegistry } from '../../erlang/term/type-registry.ts'
import { describePath, ObjectGraph, type Part } from './object-graph.ts'

const EXPLANATIONS = {
  getter:
    "is a getter, which would become a constant when the actor restarts. Move it to the actor's class, or store its result",
  extra:
    'is a named property of an array, a Map or another built-in object, and would be lost when the actor restarts. ' +
    'Use a plain object or map.set(), or drop the property with a copy such as [...list]',
  subclass:
    'is a subclass of Map or Set, and would lose its methods when the actor restarts. ' +
    'Register its class in `types`, or use a plain Map or Set',
  shared:
    'has an object that is also outside that instance, and the two would no longer be one when the actor restarts. ' +
    'Refer to the object by an id or an index, or copy it',
}

/** @param name `this.state` or `connection.data` @throws EncodeError */
export function rejectUnstorable(graph: ObjectGraph, name: string, types: TypeRegistry | undefined): void {
  const { instances, unstorable } = graph
  if (unstorable !== undefined) throw new EncodeError(`${name}${unstorable.path} ${EXPLANATIONS[unstorable.reason]}`)

  const subclass = instances.find(({ object }) => isUnregisteredCollection(object, types))
  if (subclass !== undefined) throw new EncodeError(`${name}${describePath(subclass)} ${EXPLANATIONS.subclass}`)
  rejectSharedWithInstance(graph, name, types)
}

/** Links cannot lead into an instance, because only its codec knows the way. @throws EncodeError */
export function rejectSharedWithInstance(graph: ObjectGraph, name: string, types: TypeRegistry | undefined): void {
  if (types === undefined || types.isEmpty) return
  let outside: Set<object> | undefined
  for (const instance of graph.instances) {
    for (const object of containersIn(instance, types)) {
      outside ??= new Set(graph.parts.map((part) => part.object))
      if (!outside.has(object) || Object.isFrozen(object)) continue
      throw new EncodeError(`${name}${describePath(instance)} ${EXPLANATIONS.shared}`)
    }
  }
}

/** @param instance an object of the kind `instance` */
export function isUnregisteredCollection(instance: object, types: TypeRegistry | undefined): boolean {
  return (nodeTypes.isMap(instance) || nodeTypes.isSet(instance)) && types?.encodeWithCodec(instance) === undefined
}

/** The containers that an instance's codec stores. Dates, bytes and other instances are usually shared as constants. */
function* containersIn({ object, contents }: Part, types: TypeRegistry): Generator<object> {
  // The instance cannot be encoded, which the encoder reports.
  if (contents[0] === undefined) return
  for (const part of ObjectGraph.of(types.encodeWithCodec(object)?.value, types).parts) {
    if (part.kind === 'instance') yield* containersIn(part, types)
    else if (part.kind !== 'date' && part.kind !== 'bytes') yield part.object
  }
}
