import { errorMessage } from '../../base/errors.ts'
import { internalsOf } from '../../node/internals.ts'
import type { Command, Delete, EngineContext, Put } from '../../store/engine/engine.ts'
import type { ValueReader } from '../../store/engine/stored-entry.ts'
import type { Refused, Request } from './replication/log/messages.ts'

export function isGuarded({ guarded }: EngineContext, key: string): boolean {
  return guarded !== undefined && key.startsWith(guarded)
}

/**
 * Asks the store whether a write to a guarded key is allowed before the leader appends it. See `EngineContext.admit`.
 */
export class Admission {
  readonly #context: EngineContext
  readonly #reader: ValueReader
  /** The number of checks in progress for each peer. */
  readonly #checks = new Map<string, number>()

  constructor(context: EngineContext, reader: ValueReader) {
    this.#context = context
    this.#reader = reader
  }

  hasGuardedKey({ operation }: Request): boolean {
    if (operation.kind === 'increment') return isGuarded(this.#context, operation.key)
    return operation.kind === 'write' && operation.writes.some(({ key }) => isGuarded(this.#context, key))
  }

  /** Checks a local command. Rejects if any of its writes is not allowed. */
  async admitOwn(command: Command): Promise<void> {
    const { admit, host } = this.#context
    for (const write of command.kind === 'batch' ? command.writes : [command]) {
      if (isGuarded(this.#context, write.key)) await admit?.(write, host.name)
    }
  }

  /** Checks a peer's request. Returns the rejection, or undefined if the request is allowed. */
  async checkPeerRequest({ operation }: Request, peer: string): Promise<Omit<Refused, 'kind' | 'request'> | undefined> {
    const checks = this.#checks.get(peer) ?? 0
    if (checks >= internalsOf(this.#context.host).limits.storeRequests) {
      return { code: 'ERR_LIMIT', message: 'this node has too many pending writes' }
    }

    this.#checks.set(peer, checks + 1)
    try {
      await this.#admit(operation, peer)
      return undefined
    } catch (error) {
      return { code: 'ERR_STORE_REFUSED', message: errorMessage(error) }
    } finally {
      const left = (this.#checks.get(peer) ?? 1) - 1
      if (left === 0) this.#checks.delete(peer)
      else this.#checks.set(peer, left)
    }
  }

  async #admit(operation: Request['operation'], peer: string): Promise<void> {
    if (operation.kind !== 'write') throw new Error('only numbers can be incremented')
    for (const { key, bytes } of operation.writes) {
      if (!isGuarded(this.#context, key)) continue
      const command: Put | Delete =
        bytes === undefined ? { kind: 'delete', key } : { kind: 'put', key, value: this.#reader.read(bytes) }
      await this.#context.admit?.(command, peer)
    }
  }
}
