/**
 * The payloads of the one-way sends. Every participant carries the same information in its native encoding: Erlang
 * terms, JSON, raw bytes, or base64 where only JSON is supported.
 *
 * @typedef {object} Payload
 * @property {string} title
 * @property {number} bytes size as an Erlang term (small ones) or of the binary itself: the size of the raw socket's frames
 * @property {number} check what one received message adds to the receiver's sum, so that nothing lost or cut goes unseen
 * @property {number} warm messages of the first, unmeasured flood
 */

/** @type {Readonly<Record<string, Payload>>} */
export const payloads = {
  tuple: { title: 'small tuple', bytes: 29, check: 42, warm: 20_000 },
  map: { title: 'five-key map', bytes: 91, check: 12_345, warm: 20_000 },
  '1KiB': { title: '1 KiB binary', bytes: 1024, check: 1024, warm: 10_000 },
  '64KiB': { title: '64 KiB binary', bytes: 65_536, check: 65_536, warm: 500 },
  '1MiB': { title: '1 MiB binary', bytes: 1_048_576, check: 1_048_576, warm: 50 },
  '8MiB': { title: '8 MiB binary', bytes: 8_388_608, check: 8_388_608, warm: 8 },
}

/** @param {string | undefined} name */
export function payloadOf(name = '') {
  const payload = payloads[name]
  if (payload === undefined) throw new Error(`there is no payload "${name}"`)
  return payload
}

/**
 * Bytes that are not valid text in any encoding, like images or compressed data.
 *
 * @param {number} length
 */
export function noise(length) {
  const bytes = new Uint8Array(length)
  let state = 0x9e3779b9
  for (let index = 0; index < length; index++) {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0
    bytes[index] = state >>> 24
  }
  bytes[0] = 0xff
  return bytes
}

/** The five-key map, with `id` to tell one from another. */
export function reading(id = 12_345) {
  return { id, name: 'sensor-17', temperature: 21.5, unit: 'celsius', ok: true }
}

/** The five-key map in 50 shapes that have no key in common. */
export function shapes() {
  const pairs = Object.entries(reading())
  return Array.from({ length: 50 }, (_, i) => Object.fromEntries(pairs.map(([key, value]) => [key + i, value])))
}

/** @typedef {{ createdAt?: Date | string | number, updatedAt?: Date | string | number }} Row */

/** 100 database rows of eight columns. Parsing makes the strings flat, as they are when they come from a database. */
const UNDATED_ROWS = JSON.stringify(
  Array.from({ length: 100 }, (_, i) => ({
    id: 100_000 + i,
    uuid: `3f2b8c1e-7a4d-4e9b-b6c5-${100_000_000_000 + i * 7919}`,
    name: `${i % 10 === 0 ? 'Zoë Müller' : 'Ada Lovelace'} ${i}`,
    email: `customer${i}@example.com`,
    status: ['paid', 'shipped', 'refunded'][i % 3],
    total: (1999 + i * 137) / 100,
    isGift: i % 7 === 0,
    note: i % 2 === 0 ? null : `Please leave parcel ${i} with the neighbors on the second floor if nobody is at home.`,
  })),
)

/** The results of the `list` calls: those rows with two dates each, and without. @type {Record<string, Row[]>} */
export const lists = {
  rows: JSON.parse(UNDATED_ROWS).map((/** @type {Row} */ row, /** @type {number} */ i) =>
    Object.assign(row, {
      createdAt: new Date(1_750_000_000_000 + i * 86_461_007),
      updatedAt: new Date(1_760_000_000_000 + i * 3_601_013),
    }),
  ),
  undated: JSON.parse(UNDATED_ROWS),
}

/** Restores the dates that a format lacks, in the cheapest way: by name, without a reviver. @param {Row[]} rows */
export function reviveDates(rows) {
  for (const row of rows) {
    if (row.createdAt !== undefined) row.createdAt = new Date(row.createdAt)
    if (row.updatedAt !== undefined) row.updatedAt = new Date(row.updatedAt)
  }
  return rows
}
