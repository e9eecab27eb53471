import type { ComponentChildren } from 'preact'

/** After a run of separators, and before each word of a camelCase name. */
const WORD_BOUNDARY = /(?<=[-._:/@,?&= ])(?![-._:/@,?&= ])|(?<=\p{Ll})(?=\p{Lu})/u
/** A longer run of characters, such as a hash, is not a word, and must not make its column wider than a phone. */
const UNBROKEN_RUN = /(?:\P{M}\p{M}*){1,20}|\p{M}+/gu

/** Lets a name wrap between its words. Browsers would treat `orders.placeOrder` as one word. */
export function wrapName(name: string): ComponentChildren {
  const parts = name.split(WORD_BOUNDARY).flatMap((word) => word.match(UNBROKEN_RUN) ?? [])
  return parts.flatMap((part, index) => (index === 0 ? [part] : [<wbr key={index} />, part]))
}
