// Runs the `BackupSteps` for a caller on another node.
//
//   to the store's server:  backup               -> {ok, Worker}
//   to the worker:          {Step, Json}         -> {ok, Json}
//   on failure:                                     {error, {Code, Message}}
//
// `Step` is a method's name as a binary. JSON keeps the messages independent of each node's term options.

import { type ErrorCode, errorMessage, TsunagiError } from '../../base/errors.ts'
import type { Process } from '../../erlang/process/process.ts'
import { atom, isAtom, isTuple, Pid, print, type Term, tuple } from '../../erlang/term/index.ts'
import type { LocalNode } from '../../node/local-node.ts'
import { defaultTimeout } from '../engine/timeout.ts'
import type { FunctionsImpl } from '../functions/functions.ts'
import type { StoreCore } from '../values/store-core.ts'
import { backupError } from './backup-entry.ts'
import { type BackupSteps, localSteps } from './backup-steps.ts'
import type { ImportPlan } from './store-import.ts'

const OK = atom('ok')
const ERROR = atom('error')
/** The term options that the caller and the worker need. */
const TERMS = { binaries: 'string', atoms: 'atoms', values: 'terms' } as const
const READ_ONLY_STEPS: readonly unknown[] = ['startExport', 'readPage']

/** Starts a worker that ends when `caller` exits or the store closes. */
export async function serveBackup(
  core: StoreCore,
  functions: FunctionsImpl,
  node: LocalNode,
  caller: Pid,
): Promise<Pid> {
  const { access, engineOptions, name } = core.options
  let steps: BackupSteps
  let removeCloser: () => void

  const run = async (step: Term, argument: unknown): Promise<unknown> => {
    if (typeof step !== 'string' || !Object.hasOwn(steps, step)) throw backupError(`unknown step ${print(step)}`)
    if (access === 'read' && !READ_ONLY_STEPS.includes(step)) {
      throw backupError(`the store ${name} on ${node.name} has access: 'read'`)
    }
    // The cookie alone must not be enough to run code on this node.
    if (step === 'startImport' && (argument as ImportPlan).functions.length > 0 && !functions.trusts(caller.node)) {
      throw backupError(
        `${node.name} does not accept functions from ${caller.node}: pass a name in functions.from as --as`,
      )
    }
    return steps[step as keyof BackupSteps](argument as never)
  }

  const raiseFence = async (self: Process, floor: number): Promise<void> => {
    const { loader, server } = core.engine.status()
    if (server !== undefined || loader === undefined || loader === node.name) return steps.raiseFence(floor)
    await (await remoteSteps(self, loader, name, defaultTimeout(engineOptions))).raiseFence(floor)
  }

  const server = await node.start(
    {
      init(self) {
        steps = localSteps(core, {
          raiseFence: (floor) => raiseFence(self, floor),
          define: ({ name, source, version }) => {
            return functions.define(name, version === undefined ? source : { source, version })
          },
        })
        removeCloser = core.onClose(() => self.stop())
        self.monitor(caller)
      },
      async handleCall(request) {
        try {
          const [step, json] = isTuple(request) ? request : []
          return tuple(OK, JSON.stringify((await run(step, JSON.parse(json as string))) ?? null))
        } catch (error) {
          const code: ErrorCode = error instanceof TsunagiError ? error.code : 'ERR_BACKUP'
          return tuple(ERROR, tuple(atom(code), errorMessage(error).toWellFormed()))
        }
      },
      // The only message is the monitor's DOWN.
      handleInfo: (_message, self) => self.stop(),
      terminate: () => removeCloser(),
    },
    { terms: TERMS },
  )
  return server.pid
}

/**
 * Returns the steps for a store on another node. Their worker ends when `self` exits.
 *
 * @param timeout the time limit for each step, in milliseconds
 * @throws TsunagiError `ERR_BACKUP`, `ERR_NOPROC`, `ERR_TIMEOUT`
 */
export async function remoteSteps(self: Process, node: string, store: string, timeout: number): Promise<BackupSteps> {
  const reply = await self.call({ name: store, node }, atom('backup'), { timeout })
  const pid = isTuple(reply) ? reply[1] : undefined
  if (!(pid instanceof Pid)) throw backupError(`the process ${store} on ${node} is not a Tsunagi store`)

  const step =
    <T>(name: keyof BackupSteps) =>
    async (argument: unknown = null): Promise<T> => {
      const reply = await self.call(pid, tuple(name, JSON.stringify(argument)), { timeout })
      return JSON.parse(unwrapReply(reply) as string)
    }
  return {
    startExport: step('startExport'),
    readPage: step('readPage'),
    startImport: step('startImport'),
    writePage: step('writePage'),
    finishImport: step('finishImport'),
    raiseFence: step('raiseFence'),
  }
}

/**
 * Unwraps a store's `{ok, Value}` reply.
 *
 * @throws TsunagiError with the code and message from an `{error, {Code, Message}}` reply
 */
export function unwrapReply(reply: Term): Term {
  const [tag, value] = isTuple(reply) ? reply : []
  if (tag === OK) return value
  if (tag === ERROR && isTuple(value) && isAtom(value[0])) {
    throw new TsunagiError(value[0].name as ErrorCode, String(value[1]))
  }
  throw new TsunagiError('ERR_PROTOCOL', `expected a store reply, got ${print(reply)}`)
}
