// `tsc --init` writes `"types": []`, so a new project would not load Node.js's types although it has installed them.
/// <reference types="node" preserve="true" />
import type { EventEmitter } from 'node:events'
import type { StandardSchemaV1 } from '../erlang/kernel/rpc/schema.ts'
import type { Term } from '../erlang/term/index.ts'
import type { NotRemote } from './protocol/proxy.ts'
import type { UploadedFile } from './streams/incoming-uploads.ts'

type Method = (...args: never[]) => unknown

/** A function or a class. */
export type Callable = Method | (abstract new (...args: never[]) => unknown)

/** The type of a proxy that was created without one. */
// biome-ignore lint/suspicious/noExplicitAny: without a type, any function can be called.
export type UntypedApi = Record<string, (...args: any[]) => any>

/**
 * Tells the compiler about the `types` option, so that methods and actor state can use those types. With
 * `instances: 'json'`, a method can return any instance, and its caller gets the type of the plain form.
 *
 * @example
 * declare module 'tsunagi' {
 *   interface Register { types: typeof types }
 * }
 */
// biome-ignore lint/suspicious/noEmptyInterface: applications add to it.
export interface Register {}

/** A `decode` that returns `any` must not turn the checks off. */
type Decoded<Codec> = Codec extends { decode(encoded: never): infer Value }
  ? unknown extends Value
    ? never
    : Value
  : never

type Registered = Register extends { readonly types: infer Types } ? Decoded<Types[keyof Types]> : never

/** The types that are sent as a whole. */
// biome-ignore lint/suspicious/noConfusingVoidType: a method that returns nothing has a result that can be sent.
type Leaf = Term | void | Date | RegExp | URL | Error | ArrayBuffer | ArrayBufferView | Registered

/** A supertype of `T` if values of that type arrive as they were sent. Any part that does not becomes `never`. */
type Transferable<T> = T extends Leaf
  ? T
  : T extends Callable | symbol
    ? never
    : T extends ReadonlyMap<infer Key, infer Value>
      ? ReadonlyMap<Transferable<Key>, Transferable<Value>>
      : T extends ReadonlySet<infer Item>
        ? ReadonlySet<Transferable<Item>>
        : T extends readonly (infer Item)[]
          ? readonly Transferable<Item>[]
          : T extends object
            ? HasPrivateMembers<T> extends true
              ? never
              : { [Key in keyof T]: Transferable<T[Key]> }
            : T

type HasPrivateMembers<T> = { [Key in keyof T]: T[Key] } extends T ? false : true

/** Whether values of a type can be sent. Functions, promises, symbols and objects with methods cannot. */
export type IsSendable<T> = unknown extends T ? true : [T] extends [Transferable<T>] ? true : false

/** The paths to the parts of `T` that cannot be sent, such as `result.lines[].price`. `Depth` ends recursive types. */
export type UnsendablePaths<T, Path extends string, Depth extends unknown[] = []> = T extends unknown
  ? IsSendable<T> extends true
    ? never
    : Depth['length'] extends 5
      ? Path
      : T extends ReadonlyMap<infer Key, infer Value>
        ? UnsendablePaths<Key | Value, `${Path}[]`, [...Depth, T]>
        : T extends ReadonlySet<infer Item> | readonly (infer Item)[]
          ? UnsendablePaths<Item, `${Path}[]`, [...Depth, T]>
          : IsInstance<T> extends true
            ? Path
            : {
                [Key in keyof T & (string | number)]: UnsendablePaths<T[Key], `${Path}.${Key}`, [...Depth, T]>
              }[keyof T & (string | number)]
  : never

type MethodsOf<T> = {
  [Key in keyof T]-?: unknown extends T[Key] ? never : T[Key] extends Callable ? Key : never
}[keyof T]

type IsUnion<T, All = T> = T extends unknown ? ([All] extends [T] ? false : true) : never

/** An object with several methods is named as a whole, whereas a single one is probably a callback. */
type IsInstance<T> = T extends Callable | symbol
  ? true
  : true extends HasPrivateMembers<T> | IsUnion<MethodsOf<T>>
    ? true
    : false

/** The part of an argument that is sent: an abort signal stays with the caller. */
type SentArgument<T> = T extends AbortSignal
  ? never
  : T extends { readonly signal?: AbortSignal | undefined }
    ? 'signal' extends keyof T
      ? Omit<T, 'signal'>
      : T
    : T

/** Like {@link SentArgument}, but an upload is sent item by item. */
type SentItems<T> = T extends AsyncIterable<infer Item> ? Item : SentArgument<T>

/** A caller can also pass a `Blob` or `File` where the method gets an {@link UploadedFile}. */
type GivenArguments<Args extends readonly unknown[]> = { [I in keyof Args]: GivenArgument<Args[I]> }
type GivenArgument<T> = unknown extends T ? T : T extends UploadedFile ? Blob | UploadedFile : T

/** What the `instances: 'json'` option makes of a value. */
type PlainInstances<T> = T extends Leaf
  ? T
  : T extends { toJSON(...args: never[]): infer Json }
    ? PlainInstances<Json>
    : T extends ReadonlyMap<infer Key, infer Value>
      ? Map<PlainInstances<Key>, PlainInstances<Value>>
      : T extends ReadonlySet<infer Item>
        ? Set<PlainInstances<Item>>
        : T extends readonly (infer Item)[]
          ? PlainInstances<Item>[]
          : T extends Callable | PromiseLike<unknown> | AsyncIterable<unknown>
            ? T
            : T extends object
              ? { [Key in keyof T as IsMethod<T[Key]> extends true ? never : Key]: PlainInstances<T[Key]> }
              : T

type IsMethod<T> = unknown extends T
  ? false
  : [T] extends [null | undefined]
    ? false
    : [NonNullable<T>] extends [Callable]
      ? true
      : false

/** A result as it arrives. */
type Received<T> = Register extends { readonly instances: 'json' }
  ? IsSendable<T> extends true
    ? T
    : PlainInstances<T>
  : T

/** The type of the result, or of each item if the result is a stream. */
type SentResult<Result> = Awaited<Result> extends AsyncIterable<infer Item> ? Item : Awaited<Result>

/** Each argument is checked separately, because one of type `unknown` would absorb the others in a union. */
type AreSendable<Args extends readonly unknown[]> = { [I in keyof Args]: IsSendable<SentItems<Args[I]>> }[number]

type IsCallable<F> = F extends (...args: infer Args) => infer Result
  ? false extends AreSendable<Args> | IsSendable<Received<SentResult<Result>>>
    ? false
    : true
  : false

type UnsendableParts<F> = F extends (...args: infer Args) => infer Result
  ?
      | { [I in keyof Args]-?: UnsendablePaths<SentItems<Args[I]>, `args[${I}]`> }[number]
      | UnsendablePaths<Received<SentResult<Result>>, 'result'>
  : never

/** Without `@types/node`, `EventEmitter` is `any`, and `skipLibCheck` hides the error that would explain why. */
type LacksNodeTypes = 'noSuchMember' extends keyof EventEmitter ? true : false

/** Takes the place of every method if Node.js's types are missing, so that the compiler's error shows the fix. */
export interface MissingTypes<Fix> {
  readonly fix: Fix
}

type NeverRemote<Api> =
  | keyof typeof Object.prototype
  | NotRemote
  | (LacksNodeTypes extends true ? never : InheritedEventMethods<Api>)

type InheritedEventMethods<Api> = Api extends EventEmitter
  ? keyof EventEmitter
  : Api extends EventTarget
    ? keyof EventTarget
    : never

/** `Name`, if it is the name of a method that peers can call. */
type MethodName<Api, Name extends keyof Api, Hidden> = Name extends Hidden | NeverRemote<Api> | symbol
  ? never
  : NonNullable<Api[Name]> extends Method
    ? Name
    : never

/** Takes the place of a method whose arguments or result cannot be sent, so that using it is a compile error. */
export interface CannotBeSent<Name, Field = string> {
  readonly argumentOrResultCannotBeSent: Name
  readonly field: Field
}

/** The result of a method that streams. Iterate over it with `for await`, or await it to get the iterator. */
export type RemoteStream<Item> = AsyncIterable<Item> & Promise<AsyncIterableIterator<Item>>

/** `any` and `never` match every type, so they are excluded before the test for a stream. */
type RemoteResult<Result> = unknown extends Result
  ? Promise<Result>
  : [Result] extends [never]
    ? Promise<never>
    : [Result] extends [AsyncIterable<infer Item>]
      ? RemoteStream<Received<Item>>
      : Promise<Received<Result>>

type RemoteMethod<F, Name> =
  IsCallable<F> extends false
    ? CannotBeSent<Name, `${UnsendableParts<F> & string}`>
    : F extends (...args: infer Args) => infer Result
      ? (
          ...args: [Extract<Args[number], UploadedFile>] extends [never] ? Args : GivenArguments<Args>
        ) => RemoteResult<Awaited<Result>>
      : never

/** A proxy for the public methods of `Api`, except those named by `Hidden`. Each returns a promise or a stream. */
export type Remote<Api, Hidden = never> = {
  readonly [Name in keyof Api as MethodName<Api, Name, Hidden>]-?: LacksNodeTypes extends true
    ? MissingTypes<'npm install -D @types/node'>
    : RemoteMethod<NonNullable<Api[Name]>, Name>
}

/** Accepts an `Api` only if the arguments and results of all its methods can be sent. */
export type CheckedMethods<Api, Hidden = never> = {
  readonly [Name in keyof Api as MethodName<Api, Name, Hidden>]: IsCallable<NonNullable<Api[Name]>> extends false
    ? CannotBeSent<Name, `${UnsendableParts<NonNullable<Api[Name]>> & string}`>
    : unknown
}

/** The arguments that a schema sees. Trailing abort signals are left out, and so is the `signal` of an argument. */
type SchemaArguments<Args extends readonly unknown[]> = Args extends readonly [...infer Others, AbortSignal]
  ? SchemaArguments<Others>
  : { [I in keyof Args]: Args[I] extends AbortSignal ? undefined : SentArgument<Args[I]> }

/** Schemas for the methods of `Api`. The values that they return replace the original ones. */
export type MethodSchemas<Api, Hidden = never> = {
  readonly [Name in keyof Api as MethodName<Api, Name, Hidden>]?: Api[Name] extends (
    ...args: infer Args
  ) => infer Result
    ? {
        /** Validates the list of arguments before the method runs. */
        readonly args?: StandardSchemaV1<unknown, Readonly<SchemaArguments<Args>>> | undefined
        /** Validates the result, or each item of a stream, before it is sent. */
        readonly result?: StandardSchemaV1<unknown, SentResult<Result>> | undefined
      }
    : never
}
