import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { basename } from 'node:path'

export type FileFault = 'ENOSPC' | 'EIO' | 'EMFILE' | 'hang'

export interface FileOperation {
  /** Such as `datasync 1.log`. */
  readonly name: string
  /** Only an asynchronous operation can hang. */
  readonly isAsync: boolean
}

type Call = (...args: unknown[]) => unknown

const SYNC_CALLS =
  'chmod fstat fsync ftruncate link mkdir open read readdir readFile rename rm stat statfs truncate unlink write writeFile'
const CALLBACK_CALLS = ['fstat', 'futimes', 'write']
const PROMISE_CALLS = ['mkdir', 'readdir', 'rename', 'rm', 'stat', 'statfs']
const HANDLE_CALLS = ['close', 'datasync', 'sync', 'truncate', 'write']

/** Intercepts this process's file operations under one directory. A test that uses it must be tagged `isolated`. */
export class FaultyDisk implements Disposable {
  /** Decides the fate of each operation. */
  inject: (operation: FileOperation, path: string) => FileFault | undefined = () => undefined
  /** Overrides the free space that the volume reports. */
  freeBytes: number | undefined
  /** Saves time in tests that do not cut the power. */
  skipsFlushes = false
  /** The asynchronous operations that are running, apart from those that hang. */
  readonly running = new Set<Promise<unknown>>()
  readonly #root: string
  readonly #paths = new Map<unknown, string>()
  readonly #hanging: (() => void)[] = []
  readonly #restorers: (() => void)[] = []
  /** Node.js implements some calls with others. */
  #isNested = false

  constructor(root: string) {
    this.#root = root
    for (const name of SYNC_CALLS.split(' ')) {
      this.#patch(fs, `${name}Sync`, (real, path, args) => this.#callSync(name, path, () => real(...args)))
    }
    this.#patch(fs, 'closeSync', (real, _path, [file]) => this.#paths.delete(file) && real(file))
    this.#patch(fs.promises, 'open', (real, path, args) => this.#open(real, path, args))
    for (const name of PROMISE_CALLS) {
      this.#patch(fs.promises, name, (real, path, args) => this.#call(name, path, () => real(...args)))
    }
    for (const name of CALLBACK_CALLS) {
      this.#patch(fs, name, (real, path, args) => {
        const done = args.pop() as Call
        const run = () => new Promise((resolve) => real(...args, (...results: unknown[]) => resolve(results)))
        this.#call(name, path, run).then((results) => done(...(results as unknown[])), done)
      })
    }
    syncBuiltinESMExports()
  }

  /** Ends all faults. The operations that hang are now performed. */
  repair(): void {
    this.inject = () => undefined
    for (const resume of this.#hanging.splice(0)) resume()
  }

  /** Runs synchronous code without faults. */
  bypass<T>(run: () => T): T {
    this.#isNested = true
    try {
      return run()
    } finally {
      this.#isNested = false
    }
  }

  [Symbol.dispose](): void {
    this.repair()
    for (const restore of this.#restorers) restore()
    syncBuiltinESMExports()
  }

  #patch(module: object, name: string, intercept: (real: Call, path: string, args: unknown[]) => unknown): void {
    const real = Reflect.get(module, name) as Call
    this.#restorers.push(() => Reflect.set(module, name, real))
    Reflect.set(module, name, (...args: unknown[]) => {
      const path = this.#paths.get(args[0]) ?? String(args[0])
      return path.startsWith(this.#root) && !this.#isNested ? intercept(real, path, args) : real(...args)
    })
  }

  #callSync(name: string, path: string, run: () => unknown): unknown {
    const fault = this.inject({ name: `${name}Sync ${basename(path)}`, isAsync: false }, path)
    if (fault !== undefined && fault !== 'hang') throw fileError(fault, name)
    const result = this.bypass(run)
    if (name === 'open') this.#paths.set(result, path)
    return this.#withFreeBytes(name, result)
  }

  /** @param beforeError the effect that the operation has even if it fails */
  async #call(name: string, path: string, run: () => unknown, beforeError?: () => unknown): Promise<unknown> {
    const fault = this.inject({ name: `${name} ${basename(path)}`, isAsync: true }, path)
    if (fault === 'hang') await new Promise<void>((resume) => this.#hanging.push(resume))
    const fails = fault !== undefined && fault !== 'hang'
    const isSkipped = this.skipsFlushes && name.endsWith('sync')

    const running = Promise.resolve(fails ? beforeError?.() : isSkipped || run())
    this.running.add(running)
    const result = await running.finally(() => this.running.delete(running))
    if (fails) throw fileError(fault, name)
    return this.#withFreeBytes(name, result)
  }

  /** With `O_DSYNC`, each write is split into its two steps, so that either can fail. */
  async #open(real: Call, path: string, [, flags, ...rest]: unknown[]): Promise<unknown> {
    const dsync = typeof flags === 'number' ? flags & fs.constants.O_DSYNC : 0
    const open = () => real(path, dsync ? (flags as number) ^ dsync : flags, ...rest)
    const handle = (await this.#call('open', path, open)) as Record<string, Call>
    this.#patchHandle(handle, path)
    if (!dsync) return handle

    const { write, datasync } = handle as Record<'write' | 'datasync', Call>
    handle.write = async (...args) => {
      const result = await write(...args)
      await datasync()
      return result
    }
    return handle
  }

  #patchHandle(handle: Record<string, Call>, path: string): void {
    for (const name of HANDLE_CALLS) {
      const real = (handle[name] as Call).bind(handle)
      handle[name] = (...args) => {
        const writeHalf = () => real((args[0] as Buffer).subarray(0, (args[0] as Buffer).length >> 1))
        return this.#call(name, path, () => real(...args), { write: writeHalf, close: real }[name])
      }
    }
  }

  #withFreeBytes(name: string, result: unknown): unknown {
    return name === 'statfs' && this.freeBytes !== undefined ? { blocks: 1, bsize: 1, bavail: this.freeBytes } : result
  }
}

function fileError(code: string, operation: string): Error {
  return Object.assign(new Error(`${code}: injected fault, ${operation}`), { code })
}
