// The procedures in docs/operate/backups.md. Each takes a backup under load, and returns the function that restores it.
import { copyFileSync, mkdirSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '../clock.mjs'
import { call } from '../requests.mjs'

const ARCHIVE = `find . -name '*.log' -o -name '*.table' | tar -czf "$0" -T -`
/** GNU tar's exit status if a log file grew meanwhile. */
const FILE_CHANGED = 1

async function wipe(cluster) {
  await cluster.stop()
  for (const { data } of cluster.machines) rmSync(data, { recursive: true, force: true })
}

export const backups = {
  async export(cluster) {
    const node = cluster.machines[0].env.NODE_NAME
    const stores = (await call(cluster.urls[0], 'list-stores')).map(({ name }) => name)
    for (const store of stores) await cluster.tsunagi(['store', 'export', node, `${store}.jsonl`, '--store', store])

    return async () => {
      await wipe(cluster)
      const [first, ...others] = cluster.machines
      const url = `file:${first.data}`
      for (const store of stores) await cluster.tsunagi(['store', 'import', url, `${store}.jsonl`, '--functions'])
      await cluster.startOn([{ ...first, env: { ...first.env, TSUNAGI_STORE: url } }])
      await cluster.startOn(others)
    }
  },

  async archive(cluster) {
    const [{ data, env }] = cluster.machines
    const archives = readdirSync(data).map((store) => ({ cwd: join(data, store), file: `${env.HOME}/${store}.tgz` }))
    for (const { cwd, file } of archives)
      await cluster.run(['sh', '-c', ARCHIVE, file], { cwd, codes: [0, FILE_CHANGED] })

    return async () => {
      await wipe(cluster)
      for (const { cwd, file } of archives) {
        mkdirSync(cwd, { recursive: true })
        await cluster.run(['tar', '-xzf', file], { cwd })
      }

      // The command fails until the nodes have opened their stores.
      const recover = () => cluster.tsunagi(['store', 'recover', env.NODE_NAME, '--yes'], { codes: [0, 1] })
      const isRecovered = async () => (await recover()).includes('recovered')
      await Promise.all([cluster.startOn(cluster.machines), until(isRecovered)])
    }
  },

  async dump(cluster) {
    const { url } = cluster.setup
    await cluster.run(['pg_dump', '--format=custom', '--schema=tsunagi', '--file=stores.dump', url])
    return () => cluster.run(['pg_restore', '--clean', '--if-exists', '--single-transaction', '-d', url, 'stores.dump'])
  },

  async snapshot(cluster) {
    const redis = (...args) => cluster.run(['redis-cli', '-u', cluster.setup.url, ...args])
    await redis('--rdb', '/run/backup.rdb')

    return async () => {
      await cluster.database.stop()
      copyFileSync('/run/backup.rdb', '/run/redis/dump.rdb')
      cluster.database = await cluster.database.start('--appendonly no')
      await redis('CONFIG', 'SET', 'appendonly', 'yes')
      await until(async () => (await redis('INFO', 'persistence')).includes('aof_rewrite_in_progress:0'))
    }
  },
}
