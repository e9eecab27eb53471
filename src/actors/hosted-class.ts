import { types } from 'node:util'
import { OptionError } from '../base/errors.ts'
import { listOf, string } from '../base/options.ts'
import type { ErrorDetails } from '../calls/errors.ts'
import { MethodTable, type ProviderOptions } from '../calls/methods.ts'
import { Actor } from './actor.ts'
import { checkClassName, decodeHeader, splitAddress } from './protocol.ts'

/** An actor as its host sees it, including the hooks, which are `protected`. */
export type HostedActor = Pick<Actor, 'state'> & Record<'onStart' | 'onAlarm' | 'onStop', () => unknown>

/** The settings of one class. */
export interface ClassSettings extends ProviderOptions {
  readonly queue?: number
  readonly idleTimeout: number
  readonly errors: ErrorDetails
  readonly schemas?: unknown
}

/** An actor class on a host. */
export class HostedClass {
  readonly name: string
  readonly Class: new () => Actor
  readonly methods: MethodTable
  readonly readOnly: ReadonlySet<string>
  readonly idleTimeout: number
  readonly errors: ErrorDetails
  readonly queue: number
  readonly hasStopHook: boolean
  /** Whether turns can outlast their first `await`. It also becomes true when an ordinary function returns a promise. */
  isAsync: boolean
  /** The number of actors that this host has claimed. */
  actors = 0
  /** The number of turns that have run. */
  turns = 0

  /** @throws OptionError */
  constructor(
    name: string,
    Class: unknown,
    { idleTimeout, errors, schemas, intercept, context, queue }: ClassSettings,
  ) {
    this.name = checkClassName(name)
    if (typeof Class !== 'function' || !(Class.prototype instanceof Actor)) {
      throw new OptionError(`classes.${name}`, Class, 'a class that extends Actor')
    }

    const prototype = Class.prototype as unknown as Record<string, unknown>
    this.Class = Class as new () => Actor
    this.methods = new MethodTable(name, prototype, {
      base: Actor.prototype,
      schemas,
      schemasOption: `schemas.${name}`,
      intercept,
      context,
      actorIdOf: (target) => splitAddress(decodeHeader(target)?.address ?? '')[1],
    })
    this.queue = queue ?? Number.POSITIVE_INFINITY
    this.readOnly = new Set(listOf(string)((Class as typeof Actor).readOnly, `${name}.readOnly`))
    this.idleTimeout = idleTimeout
    this.errors = errors
    this.hasStopHook = prototype.onStop !== (Actor.prototype as unknown as HostedActor).onStop

    const functions = [...this.methods.names, 'onStart', 'onAlarm', 'onStop'].map((method) => prototype[method])
    const isAsyncMethod = (method: unknown): boolean =>
      types.isAsyncFunction(method) && !types.isGeneratorFunction(method)
    this.isAsync = (schemas ?? intercept) !== undefined || context === true || functions.some(isAsyncMethod)

    for (const method of this.readOnly) {
      if (!this.methods.has(method)) throw new OptionError(`${name}.readOnly`, method, `only methods of ${name}`)
    }
  }
}
