/** The `lists` with types that only Tsunagi preserves: as Ecto structs, and with instances of a registered class. */
import { lists } from './payloads.mjs'

class Money {
  /** @param {number} amount */
  constructor(amount) {
    this.amount = amount
  }
}

/** The `types` option for {@link withInstances}. */
export const moneyTypes = {
  Money: {
    is: (/** @type {unknown} */ value) => value instanceof Money,
    encode: (/** @type {Money} */ money) => money.amount,
    decode: (/** @type {number} */ amount) => new Money(amount),
  },
}

/** Turns each row's total into an instance. */
export function withInstances() {
  for (const row of Object.values(lists).flat()) Object.assign(row, { total: new Money(Reflect.get(row, 'total')) })
}

/**
 * Replaces the rows with what an Elixir client returns for them. The status is an `Ecto.Enum`, and the dates are
 * `:utc_datetime_usec`.
 *
 * @param {string} entry the URL of a build's entry point
 */
export async function asEctoStructs(entry) {
  const { atom, tuple } = await import(entry)
  const { fromElixir } = await import(new URL('elixir/client/index.mjs', entry).href)

  /** @param {Date} date */
  const dateTime = (date) => ({
    __struct__: atom('Elixir.DateTime'),
    calendar: atom('Elixir.Calendar.ISO'),
    year: date.getUTCFullYear(),
    month: date.getUTCMonth() + 1,
    day: date.getUTCDate(),
    hour: date.getUTCHours(),
    minute: date.getUTCMinutes(),
    second: date.getUTCSeconds(),
    microsecond: tuple(date.getUTCMilliseconds() * 1000, 6),
    time_zone: 'Etc/UTC',
    zone_abbr: 'UTC',
    utc_offset: 0,
    std_offset: 0,
  })
  /** @param {Record<string, any>} row */
  const struct = ({ isGift, createdAt, updatedAt, ...columns }) => ({
    __struct__: atom('Elixir.Shop.Order'),
    __meta__: {
      __struct__: atom('Elixir.Ecto.Schema.Metadata'),
      state: atom('loaded'),
      source: 'orders',
      prefix: null,
    },
    ...columns,
    status: atom(columns.status),
    is_gift: isGift,
    ...(createdAt && { created_at: dateTime(createdAt), updated_at: dateTime(updatedAt) }),
  })
  for (const [name, rows] of Object.entries(lists)) lists[name] = fromElixir(rows.map(struct))
}
