import { inspect } from 'node:util'
import { type Atom, atom, quoteAtom } from './atom.ts'
import { type Printable, printed } from './printer.ts'
import { brandClass } from './type-guards.ts'

/** The common part of pids, ports and references: the node that created them. */
export abstract class Identifier implements Printable {
  /** The node's name as an atom. */
  readonly nodeAtom: Atom
  /** Identifies the node's incarnation (u32): a restarted node gets a new one. */
  readonly creation: number

  constructor(node: string | Atom, creation: number) {
    this.nodeAtom = typeof node === 'string' ? atom(node) : node
    this.creation = creation
  }

  /** The name of the node that created it. */
  get node(): string {
    return this.nodeAtom.name
  }

  /** A string that is equal if and only if the identifiers are equal. Use it as a map key. */
  abstract get key(): string

  /** The type and the numbers between node and creation, for {@link toString}. */
  protected abstract get parts(): readonly [kind: string, numbers: string]

  /**
   * Returns `#Pid<a@host.85.0/1699>`: the node name in Erlang atom syntax, the numbers, and the creation, which a node
   * compares with its own before it accepts an identifier. Erlang's own form `<0.85.0>` means a different process on
   * every node. `parse` reads this text back.
   */
  toString(): string {
    const [kind, numbers] = this.parts
    return `#${kind}<${quoteAtom(this.nodeAtom.name)}.${numbers}/${this.creation}>`
  }

  toJSON(): string {
    return this.toString()
  }

  [inspect.custom](): string {
    return this.toString()
  }

  [printed](): string {
    return this.toString()
  }
}

/** A process identifier. Compare pids with {@link Pid.equals}: every decoded message contains new objects. */
export class Pid extends Identifier {
  static {
    brandClass(Pid, 'Pid')
  }

  /** The process number (u32). */
  readonly id: number
  /** The serial number (u32), which extends `id`. */
  readonly serial: number

  constructor(node: string | Atom, id: number, serial: number, creation: number) {
    super(node, creation)
    this.id = id
    this.serial = serial
  }

  override get key(): string {
    return `${this.id}.${this.serial}.${this.creation}@${this.nodeAtom.name}`
  }

  equals(other: unknown): boolean {
    return (
      other === this ||
      (other instanceof Pid &&
        other.id === this.id &&
        other.serial === this.serial &&
        other.creation === this.creation &&
        other.nodeAtom === this.nodeAtom)
    )
  }

  protected override get parts(): readonly [string, string] {
    return ['Pid', `${this.id}.${this.serial}`]
  }
}

/** A port identifier. Ports exist only on BEAM nodes. Tsunagi can only store them and send them back. */
export class Port extends Identifier {
  static {
    brandClass(Port, 'Port')
  }

  /** The port number (u64). */
  readonly id: bigint

  constructor(node: string | Atom, id: bigint, creation: number) {
    super(node, creation)
    this.id = id
  }

  override get key(): string {
    return `${this.id}.${this.creation}@${this.nodeAtom.name}`
  }

  equals(other: unknown): boolean {
    return other instanceof Port && other.key === this.key
  }

  protected override get parts(): readonly [string, string] {
    return ['Port', `${this.id}`]
  }
}

/** A reference, unique in the whole cluster. If it is an alias, messages can be sent to it. */
export class Reference extends Identifier {
  static {
    brandClass(Reference, 'Reference')
  }

  /** One to five u32 words, lowest first. */
  readonly words: readonly number[]

  constructor(node: string | Atom, words: readonly number[], creation: number) {
    if (words.length < 1 || words.length > 5) throw new RangeError(`a reference has 1 to 5 words, got ${words.length}`)
    super(node, creation)
    this.words = words
  }

  override get key(): string {
    return `${this.words.join('.')}.${this.creation}@${this.nodeAtom.name}`
  }

  equals(other: unknown): boolean {
    return other === this || (other instanceof Reference && other.key === this.key)
  }

  protected override get parts(): readonly [string, string] {
    return ['Ref', this.words.join('.')]
  }
}
