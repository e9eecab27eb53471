import { expect, it } from 'vitest'
import type { Problem } from '../../src/observe/schema/view.ts'
import { fitHeading } from '../../web/src/shell/heading.ts'

const what = 'b is not connected'
const textWith = (reason: string | null) => (reason === null ? what : `${what}: ${reason}`)
const CAUSE = 'it tried to connect with a different cookie: give both nodes the same one'
const HINT = "This node's cookie comes from TSUNAGI_COOKIE"

it.each([
  ['shows a problem without a reason', null, null, null],
  ['keeps a short reason', CAUSE, CAUSE, null],
  ['keeps the cause when a hint does not fit', `${CAUSE}. ${HINT}`, CAUSE, HINT],
  ['never cuts a sentence', `${CAUSE}, ${CAUSE}. ${HINT}`, null, `${CAUSE}, ${CAUSE}. ${HINT}`],
])('the heading %s', (_title, whole, reason, overflow) => {
  const problems = [{ what, reason: whole } as Problem]
  expect(fitHeading({ problems, text: textWith(whole) })).toEqual({ text: textWith(reason), reason, overflow })
})
