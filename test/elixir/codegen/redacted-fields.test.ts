import { expect, it } from 'vitest'
import { text } from '../../../src/elixir/codegen/forms.ts'
import { Introspection } from '../../../src/elixir/codegen/introspection.ts'
import { readRedactedFields } from '../../../src/elixir/codegen/schemas.ts'
import { atom, charlist, tuple } from '../../../src/erlang/term/index.ts'

it('finds the redacted fields of a schema without an Inspect implementation, and loads no other application', async () => {
  const applications = { 'Ecto.Schema': 'ecto', Shop: 'shop', 'Shop.Login': 'shop', Other: 'other' }
  const available = Object.entries(applications).map(([name, application]) =>
    tuple(charlist(`Elixir.${name}`), charlist(`/lib/${application}/ebin/Elixir.${name}.beam`), false),
  )
  const schemaExports = [tuple(atom('__struct__'), 0), tuple(atom('__schema__'), 1), tuple(atom('__schema__'), 2)]
  const loaded = new Set<string>()
  const introspection = new Introspection(async (module, name, [question]) => {
    if (name === 'all_available') return [...available, tuple(charlist('erlang'), atom('preloaded'), true)]
    loaded.add(module)
    if (name === 'module_info') return module === 'Elixir.Shop.Login' ? schemaExports : []
    return text(question) === 'redact_fields' ? [atom('password')] : []
  })

  expect([...(await readRedactedFields(introspection, 'Elixir.Shop'))]).toEqual([['Elixir.Shop.Login', ['password']]])
  expect([...loaded]).toEqual(['Elixir.Shop', 'Elixir.Shop.Login'])
})
