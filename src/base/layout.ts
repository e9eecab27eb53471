/** A codec for one part of a binary message, used for both writing and reading. Integers are big-endian. */
export interface Layout<T> {
  write(value: T): Uint8Array
  /** Reads the part that starts at `at`. Returns undefined if the input is truncated. */
  read(bytes: Buffer, at: number): readonly [value: T, end: number] | undefined
}

/** Views the bytes as a Buffer without copying them. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}

function fixed<T>(
  size: number,
  write: (to: Buffer, value: T) => void,
  read: (from: Buffer, at: number) => T,
): Layout<T> {
  return {
    write(value) {
      const bytes = Buffer.alloc(size)
      write(bytes, value)
      return bytes
    },
    read: (bytes, at) => (at + size > bytes.length ? undefined : [read(bytes, at), at + size]),
  }
}

function unsigned(size: number): Layout<number> {
  return fixed(
    size,
    (to, value) => to.writeUIntBE(value, 0, size),
    (from, at) => from.readUIntBE(at, size),
  )
}

export const u8: Layout<number> = unsigned(1)
export const u16: Layout<number> = unsigned(2)
export const u32: Layout<number> = unsigned(4)
export const u64: Layout<bigint> = fixed(
  8,
  (to, value) => to.writeBigUInt64BE(value),
  (from, at) => from.readBigUInt64BE(at),
)

/** A byte string of fixed size. */
export function bytes(size: number): Layout<Uint8Array> {
  return fixed(
    size,
    (to, value) => to.set(value),
    (from, at) => from.subarray(at, at + size),
  )
}

/** All bytes up to the end of the message. */
export const rest: Layout<Uint8Array> = {
  write: (value) => value,
  read: (from, at) => [from.subarray(at), from.length],
}

/** A byte string with a u16 length prefix. */
export const sized: Layout<Uint8Array> = {
  write: (value) => Buffer.concat([u16.write(value.length), value]),
  read(from, at) {
    const length = u16.read(from, at)
    return length && bytes(length[0]).read(from, length[1])
  },
}

/** Adapts a layout to another value type without changing its encoding. */
export function mapped<A, B>(layout: Layout<A>, write: (value: B) => A, read: (value: A) => B): Layout<B> {
  return {
    write: (value) => layout.write(write(value)),
    read(from, at) {
      const found = layout.read(from, at)
      return found === undefined ? undefined : [read(found[0]), found[1]]
    },
  }
}

/** A UTF-8 string with a u16 length prefix. */
export const text: Layout<string> = mapped(sized, (it: string) => Buffer.from(it), String)

/** An object whose properties are encoded in the order in which they appear in `layouts`. */
export function fields<T extends object>(layouts: { readonly [K in keyof T]-?: Layout<T[K]> }): Layout<T> {
  const all = Object.entries(layouts) as [keyof T, Layout<unknown>][]
  return {
    write: (value) => Buffer.concat(all.map(([name, layout]) => layout.write(value[name]))),
    read(from, at) {
      const value: Partial<T> = {}
      let next = at
      for (const [name, layout] of all) {
        const found = layout.read(from, next)
        if (found === undefined) return undefined
        value[name] = found[0] as T[typeof name]
        next = found[1]
      }
      return [value as T, next]
    },
  }
}
