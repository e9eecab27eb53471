import { expectTypeOf, it } from 'vitest'

// If type tests were compiled with a laxer configuration, one of these directives would be reported as unused.
it('fails on a wrong type', () => {
  // @ts-expect-error a string is not a number
  expectTypeOf('text').toEqualTypeOf<number>()
})

it('runs under the strict options of the project', () => {
  const list: string[] = []
  expectTypeOf(list[0]).toEqualTypeOf<string | undefined>()
  // @ts-expect-error exactOptionalPropertyTypes: absent is not undefined
  const options: { name?: string } = { name: undefined }
  expectTypeOf(options).toEqualTypeOf<{ name?: string }>()
})
