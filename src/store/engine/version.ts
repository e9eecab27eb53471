/**
 * Identifies a write and orders it among all writes to a store. Versions are ordered by the loader's epoch, then by the
 * loader's name, and then by sequence number. For a given key, the higher version is the later write. Compare versions
 * or pass them as `expected`, but do not rely on their individual fields.
 */
export class Version {
  /** Increases with each loader change. Always 0 on engines without a loader. */
  readonly epoch: number
  /**
   * The loader that ordered the write: a node, or one incarnation of a node's store. Empty on engines without a loader.
   */
  readonly loader: string
  /** Increases with each write. */
  readonly sequence: number

  constructor(epoch: number, loader: string, sequence: number) {
    this.epoch = epoch
    this.loader = loader
    this.sequence = sequence
  }

  /** Returns a negative number if this version is earlier than `other`, 0 if equal, and a positive number if later. */
  compare(other: Version): number {
    if (this.epoch !== other.epoch) return this.epoch - other.epoch
    if (this.loader !== other.loader) return this.loader < other.loader ? -1 : 1
    return this.sequence - other.sequence
  }

  /** Whether both are the same version. */
  equals(other: Version | undefined): boolean {
    return other !== undefined && this.compare(other) === 0
  }

  /** Formats the version, for example as `3.42@app1@host`. {@link Version.parse} is the inverse. */
  toString(): string {
    return `${this.epoch}.${this.sequence}@${this.loader}`
  }

  /** Parses the result of `toString`. Returns undefined for any other string. */
  static parse(text: string): Version | undefined {
    const parts = /^(\d{1,16})\.(\d{1,16})@(.*)$/su.exec(text)
    if (parts === null) return undefined
    const [epoch, sequence] = [Number(parts[1]), Number(parts[2])]
    if (!Number.isSafeInteger(epoch) || !Number.isSafeInteger(sequence)) return undefined
    return new Version(epoch, parts[3] as string, sequence)
  }
}

/**
 * Converts a version to a fencing token. Tokens increase with every write to a store. A server's versions have no fence
 * base, and neither have those that 1.x has stored.
 */
export function toFencingToken(version: Pick<Version, 'epoch' | 'loader' | 'sequence'>): number {
  return (fenceBaseOf(version) ?? version.epoch * 2 ** 32) + version.sequence
}

/**
 * Returns {@link RaftTerm.loader}, which is `NODE#INCARNATION+BASE`. The fence base is part of it so that a version's
 * token depends on nothing else, and stays the same when a later term raises the base.
 */
export function termName(client: string, fenceBase: number): string {
  return `${client}+${fenceBase.toString(36)}`
}

/** The node that leads a term. */
export function termLeader({ loader }: RaftTerm): string {
  return loader.slice(0, loader.lastIndexOf('#'))
}

/** The number that a term adds to an entry's index to get its fencing token. */
export function fenceBaseOf({ loader }: RaftTerm): number | undefined {
  const [, base] = /#\w+\+([0-9a-z]{1,11})$/.exec(loader) ?? []
  return base === undefined ? undefined : Number.parseInt(base, 36)
}

/**
 * A Raft term: its number and the name of its leader. Including the name guarantees that two leaders never share a
 * term, even if nodes have lost their state. The fields are named as in {@link Version}, which is a term plus a log
 * index, so that a version can be used as its own term.
 */
export interface RaftTerm {
  readonly epoch: number
  readonly loader: string
}

/** One component of a {@link VersionVector}: the highest known index of a term. */
export interface TermProgress extends RaftTerm {
  sequence: number
}

/** Negative if `a` is earlier, 0 if both are the same term. */
export function compareTerms(a: RaftTerm, b: RaftTerm): number {
  if (a.epoch !== b.epoch) return a.epoch - b.epoch
  if (a.loader === b.loader) return 0
  return a.loader < b.loader ? -1 : 1
}

/** A placeholder for a value that was never stored, or for an empty log. No key ever has this version. */
export const NO_VERSION = new Version(0, '', 0)
