// Applications of our own that run on Ecto and PostgreSQL. Tests replay recordings of them.
//
// To update a recording, compile a Mix project that depends on ecto_sql, postgrex and jason, and run the test with
// TSUNAGI_RECORD_LIBRARIES set to that project's `_build/dev/lib`.
import { afterAll, beforeAll } from 'vitest'
import type { RemoteCall } from '../../../src/elixir/codegen/introspection.ts'
import { PostgresServer } from '../../support/postgres-server.ts'
import { Scene } from '../../support/scene.ts'
import { Recording } from './recording.ts'
import { compileFixture } from './support.ts'

/** Calls the application in these fixtures, which must define `MyApp.Repo`. */
export function recordedApp(title: string, fixtures: readonly string[]): RemoteCall {
  const { TSUNAGI_RECORD_LIBRARIES: libraries } = process.env
  if (libraries === undefined) return (Recording.all(title)[0] ?? new Recording(title)).replay

  const recording = new Recording(title)
  let scene: Scene
  let call: RemoteCall
  beforeAll(async () => {
    scene = await Scene.open()
    const { url } = scene.own(await PostgresServer.start())
    const [elixir, node] = await scene.connected('elixir')
    await elixir.eval(`
      :ok = :code.add_pathsa(:filelib.wildcard(~c"${libraries}/*/ebin"))
      for app <- [:ecto_sql, :postgrex, :jason], do: {:ok, _} = Application.ensure_all_started(app)`)
    for (const name of fixtures) await compileFixture(elixir, name)
    await elixir.eval(`
      {:ok, repo} = MyApp.Repo.start_link(url: "${url}", log: false, pool_size: 1, prepare: :unnamed)
      Process.unlink(repo)`)
    call = recording.record(node, elixir.name, { keepsDocs: false })
  }, 600_000)
  afterAll(async () => {
    await scene[Symbol.asyncDispose]()
    recording.dropUnusedDeclarations()
    recording.save()
  })
  return (...request) => call(...request)
}
