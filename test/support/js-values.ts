import fc from 'fast-check'

/** One value of each JavaScript type that has no Erlang equivalent. */
export function jsValues() {
  return {
    date: new Date('2026-01-02T03:04:05.678Z'),
    set: new Set(['tea', 7, { id: 1 }]),
    emptySet: new Set(),
    error: Object.assign(new TypeError('no price', { cause: new Error('timeout') }), { code: 'E_PRICE' }),
    numbers: [Number.NaN, Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY],
    floats: Float32Array.of(1.5, -2),
    url: new URL('https://ada@example.com/a?b=1#c'),
    pattern: /^t\p{L}+$/giu,
  }
}

const typedArray = fc.oneof(
  fc.int8Array(),
  fc.uint8Array(),
  fc.uint8ClampedArray(),
  fc.int16Array(),
  fc.uint16Array(),
  fc.int32Array(),
  fc.uint32Array(),
  fc.float32Array(),
  fc.float64Array(),
  fc.bigInt64Array(),
  fc.bigUint64Array(),
  fc.uint8Array().map((bytes) => bytes.buffer),
  fc.uint8Array().map((bytes) => new DataView(bytes.buffer)),
)

const url = fc.oneof(
  fc.webUrl({ withFragments: true, withQueryParameters: true }).filter((href) => URL.canParse(href)),
  fc.constantFrom('file:///a', 'mailto:a@b', 'http://u:p@[::1]:81/?#', 'data:,a b', 'x://', 'x:/.//p', 'x:'),
)

/** Nested JavaScript values. `extraLeaves` are values that survive only in some modes. */
export function arbitraryJsValue(...extraLeaves: fc.Arbitrary<unknown>[]): fc.Arbitrary<unknown> {
  const text = fc.string({ unit: 'grapheme', maxLength: 5 })
  return fc.letrec<{ value: unknown }>((tie) => ({
    value: fc.oneof(
      { maxDepth: 3 },
      fc.oneof(
        fc.double(),
        fc.constantFrom(Number.NaN, Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY, -0, null, undefined, true),
        text,
        fc.date({ noInvalidDate: true }),
        typedArray,
        url.map((href) => new URL(href)),
        fc.constantFrom(/(?:)/, /a\/b\n/y, /(?<n>é)\k<n>/dgimsu),
        ...extraLeaves,
      ),
      fc.array(tie('value'), { maxLength: 3 }),
      fc.array(tie('value'), { maxLength: 3 }).map((members) => new Set(members)),
      fc.array(fc.tuple(text, tie('value')), { maxLength: 3 }).map((pairs) => new Map(pairs)),
      fc.dictionary(fc.constantFrom('a', 'map', 'type', '__js__'), tie('value'), { noNullPrototype: true }),
      fc.tuple(text, tie('value')).map(([message, cause]) => new RangeError(`no ${message}`, { cause: [cause] })),
    ),
  })).value
}
