/** @module-tag slow */
import { readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { loadConfig } from '../../src/config/index.ts'
import { Folder } from '../config/folder.ts'
import { OsProcess } from '../support/os-process.ts'
import { bareEnvironment, commandOf, describeOtp } from '../support/releases.ts'

const PROJECT = {
  "ada's app/config/config.exs": `
    import Config
    config :my_app, secret_key_base: "private", ignore: ~r/tmp/, format: fn line -> line end
    config :clustorage, name: "app2", cookie: "private", loader: "app1"
    config :kantan_cluster, name: :"node1@127.0.0.1", cookie: :hello, connect_to: [:"dev@127.0.0.1"]
    if Mix.target() == :host and config_target() == :host, do: import_config("#{Mix.env()}.exs")`,
  "ada's app/config/prod.exs": `
    import Config
    config :kernel, net_ticktime: 20
    config :kantan_cluster, connect_to: [:"node2@127.0.0.1"], label: "繋ぎ"`,
  "ada's app/config/runtime.exs": `
    import Config
    hosts = [hosts: [:"#{config_env()}@127.0.0.1"]]
    config :libcluster, topologies: [app: [strategy: Cluster.Strategy.Epmd, config: hosts]]`,
}

describeOtp(
  'the command in the error for an .exs file',
  (release) => {
    const { root = '' } = release

    /** Runs the command as printed, and loads its result. */
    async function convert(file: string) {
      using folder = new Folder(PROJECT, root === '' ? tmpdir() : join(root, 'tmp'))
      const load = (name: string) => loadConfig({ cwd: folder.path, file: name, env: {} })
      const error = await load(`ada's app/config/${file}`).catch((thrown) => thrown)
      expect(error).toMatchObject({ code: 'ERR_CONFIG' })

      // A release in a chroot sees the folder under a shorter path.
      const script = `cd ${folder.path} && ${error.message.split('\n').at(-1)}`.replaceAll(root, '')
      await using shell = new OsProcess(...commandOf(release, 'sh', ['-c', script]), {
        env: { ...bareEnvironment(release), HOME: folder.path.slice(root.length) },
      })
      expect(await shell.exited, shell.output.join('\n')).toEqual({ code: 0, signal: null })
      return { ...(await load('sys.config')), text: readFileSync(join(folder.path, 'sys.config'), 'utf8') }
    }

    it("converts config.exs with its imports, and leaves out other applications' settings", async () => {
      const { options, ignored, text } = await convert('config.exs')
      expect(options).toEqual({ visible: true, netTickTime: 20_000, connectTo: ['node2@127.0.0.1'] })
      expect(ignored.toSorted()).toEqual(['kantan_cluster.cookie', 'kantan_cluster.label', 'kantan_cluster.name'])
      expect(text).not.toContain('private')
    })

    it("converts libcluster's topologies in runtime.exs", async () => {
      const { options, text } = await convert('runtime.exs')
      expect(Object.keys(options.topologies ?? {})).toEqual(['app'])
      expect(text).toContain('prod@127.0.0.1')
    })
  },
  { elixir: true },
)
