import { beforeAll, expect, it } from 'vitest'
import type { RemoteCall } from '../../../../src/elixir/codegen/introspection.ts'
import { describeOtp } from '../../../support/releases.ts'
import { Scene } from '../../../support/scene.ts'
import { compareWithSpecs } from '../../client/spec-agreement.ts'
import { compileFixture, expectedSignatures, generate, remoteCall, signaturesIn } from '../../client/support.ts'

const MODULES = 'Base Date Enum Float Integer Keyword List Map Range String Time URI Version'

describeOtp(
  'type inference',
  (release) => {
    const scene = Scene.forAll(release)
    let call: RemoteCall

    beforeAll(async () => {
      const [elixir, node] = await scene.connected('elixir')
      await compileFixture(elixir, 'untyped.ex')
      call = remoteCall(node, elixir)
    })

    it('gives only the types that every branch supports, and marks them', async () => {
      const source = await generate(call, ['Elixir.Untyped'], true)

      expect(signaturesIn(source)).toEqual(expectedSignatures('untyped.ex'))
      expect(source).toMatch(/Inferred.*\n +guarded\(/)
      expect(source).not.toMatch(/Inferred.*\n +(add|stub)\(/)
    })

    it("contradicts none of the standard library's specs", { tags: ['long'], timeout: 240_000 }, async () => {
      const { typed, contradictions } = await compareWithSpecs(
        call,
        MODULES.split(' ').map((name) => `Elixir.${name}`),
      )

      // This spec lists an error that no clause of the function returns.
      expect(contradictions.filter((it) => it !== 'Elixir.Time.convert/2 result')).toEqual([])
      expect(typed).toBeGreaterThan(200)
    })
  },
  { elixir: true },
)
