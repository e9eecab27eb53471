import { splitNodeName } from '../../../base/node-name.ts'
import {
  any,
  exactly,
  type Form,
  type FormValue,
  flag,
  guarded,
  INVALID,
  ignored,
  listOf,
  pid,
  rest,
  tagged,
  tupleOf,
} from '../../term/form.ts'
import {
  type Atom,
  atom,
  type DecodeOptions,
  ExternalFun,
  Fun,
  isAtom,
  isTuple,
  type Pid,
  type Term,
  tuple,
} from '../../term/index.ts'
import { isList } from '../../term/term.ts'

// The messages between the name servers of a cluster (lib/kernel/src/global.erl, "Messages in the protocol").

/** The registered name of the global name server, which is the same on every node. */
export const NAME_SERVER = 'global_name_server'

/** The protocol version of OTP 25 and later. */
export const VERSION = 8
/** The first version that prevents overlapping partitions. Nodes with older versions (before OTP 25) are rejected. */
export const OLDEST_VERSION = 7
/** The first version in which both sides confirm which exchange is in progress. */
export const VERIFIED_VERSION = 8

/** Lossless decoding, because names are forwarded to other nodes. */
export const EXACT: DecodeOptions = { binaries: 'auto', floats: 'exact', maps: 'map' }

/** The options of calls between name servers, which wait for as long as the connection lasts. */
export const NO_TIMEOUT = { timeout: Number.POSITIVE_INFINITY, terms: EXACT }

/** The resource that is locked for every change to the name table. */
export const GLOBAL = atom('global')

const RESOLVE_ARITY = 3

function isNode(term: Term): term is Atom {
  return isAtom(term) && splitNodeName(term.name) !== undefined
}

function isInteger(term: Term): term is number | bigint {
  return typeof term === 'bigint' || (typeof term === 'number' && Number.isInteger(term))
}

/** Whether a term is a resolve method: a fun of arity 3. */
export function isMethod(term: Term): term is ExternalFun | Fun {
  return (term instanceof ExternalFun || term instanceof Fun) && term.arity === RESOLVE_ARITY
}

const node = guarded(isNode)
const integer = guarded(isInteger)
const version = guarded((term): term is number => Number.isInteger(term))

const nameEntry = tupleOf({ name: any, pid, method: guarded(isMethod) })
/** A registered name. `method` decides which process keeps the name if two merging partitions both have it. */
export type NameEntry = FormValue<typeof nameEntry>

const operation = tagged({ insert: { entry: nameEntry }, delete: { name: any } })
/** A change to the name table. */
export type NameOperation = FormValue<typeof operation>

const externalName = tupleOf({ name: any, pid, node })
/** A name registered for a C node. It is removed when `node` is gone. */
export type ExternalName = FormValue<typeof externalName>

/** A node with its protocol version; 0 while the version is not known. */
export type KnownGlobalNode = readonly [node: Atom, version: number]

const knownNode: Form<KnownGlobalNode> = {
  write: ([node, version]) => tuple(node, version),
  read(term) {
    if (isNode(term)) return [term, 0]
    if (!isTuple(term) || term.length !== 2 || !isNode(term[0]) || typeof term[1] !== 'number') return INVALID
    return [term[0], term[1]]
  },
}

const VSN = atom('vsn')
const LOCK = atom('lock')

function findProperty(list: Term, key: Atom): Term {
  const found = isList(list) ? list.find((item) => isTuple(item) && item.length === 2 && item[0] === key) : undefined
  return isTuple(found) ? found[1] : undefined
}

/** `[{vsn, Version}, {lock, {global, LockRequester}}]`. Later versions may add to it. */
const extraInfo: Form<{ readonly version: Term; readonly lock: Term }> = {
  write: ({ version, lock }) => [tuple(VSN, version), tuple(LOCK, lock)],
  read: (term) => ({ version: findProperty(term, VSN), lock: findProperty(term, LOCK) }),
}

/**
 * The messages between name servers, sent as casts, except `init_connect_ack`, `lost_connection`, `remove_connection`
 * and `cancel_connect`. Unless noted otherwise, `tag` is the receiver's session tag.
 */
export const serverMessages = tagged({
  init_connect: {
    sender: tupleOf({ version, tag: any, _more: rest }),
    node,
    init: tupleOf({ _label: exactly(atom('locker')), _pid: ignored(atom('no_longer_a_pid')), known: any, locker: pid }),
  },
  init_connect_ack: { node, tag: any, senderTag: any },
  /** Peers with a version below {@link VERIFIED_VERSION} send no tag. */
  lock_set: { locker: pid, set: flag, known: any, tag: rest },
  exchange: { node, names: listOf(nameEntry), _external: ignored([]), tag: any },
  resolved: {
    node,
    operations: listOf(operation),
    known: listOf(knownNode),
    _unused: ignored(atom('unused')),
    external: listOf(externalName),
    tag: any,
  },
  new_nodes: {
    node,
    operations: listOf(operation),
    external: listOf(externalName),
    nodes: listOf(knownNode),
    extra: extraInfo,
  },
  in_sync: { node, _known: ignored(true) },
  /** `operation` increases with each report that `from` sends. */
  lost_connection: { from: node, creation: integer, operation: integer, to: node },
  remove_connection: { node },
  cancel_connect: { node, tag: any },
})
export type ServerMessage = FormValue<typeof serverMessages>

const lockId = tupleOf({ resource: any, requester: any })
/** Identifies a lock: the resource, and the requester. Processes with equal requesters share the lock. */
export type LockId = FormValue<typeof lockId>
/** `{ResourceId, LockRequesterId}`. */
export const lockTerm = (id: LockId): Term => lockId.write(id)

const registration = { name: any, pid, method: guarded(isMethod) }

/** The calls that a name server handles (`handle_call` in lib/kernel/src/global.erl), except bare atoms. */
export const serverRequests = tagged({
  set_lock: { id: lockId },
  del_lock: { id: lockId },
  register: registration,
  register_ext: { ...registration, node: guarded(isAtom) },
  unregister: { name: any },
  sync: { nodes: guarded(isList) },
})
export type ServerRequest = FormValue<typeof serverRequests>

// All nodes must sort lock participants identically, so we use the emulator's order (erts/emulator/beam/utils.c).

/** Erlang's atom order, by UTF-8 bytes. Negative when `a` comes first. */
export function compareAtoms(a: Atom, b: Atom): number {
  return a === b ? 0 : Buffer.compare(a.utf8, b.utf8)
}

/** Erlang's pid order: by serial and id, then by node, then by creation. */
export function comparePids(a: Pid, b: Pid): number {
  return a.serial - b.serial || a.id - b.id || compareAtoms(a.nodeAtom, b.nodeAtom) || a.creation - b.creation
}

/** The boss, OTP's term for the node that is locked first and released last. It is the node with the greatest name. */
export function pickBoss(nodes: readonly [Atom, ...Atom[]]): Atom {
  return nodes.reduce((boss, node) => (compareAtoms(node, boss) > 0 ? node : boss))
}
