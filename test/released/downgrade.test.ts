/** @module-tag slow */
// An operator undoes the upgrade without the export that it needs.
import { cpSync, existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'
import { describeReleased } from './build.ts'

const WAIT = { timeout: 30_000 }

describeReleased('the last release of 1.x', (released) => {
  it.each([1, 2])('fails to open a converted directory (folders: %i), and drops no write', async (folders) => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const options = { directory: join(folder.path, 'store') }
    const old = await cluster.start('old', {}, released.startNode)
    await old.store(options).put('owner', 'old', WAIT)
    await old.leave()
    const second = join(options.directory, 'process-2')
    if (folders === 2) {
      cpSync(options.directory, join(folder.path, 'clone'), { recursive: true })
      cpSync(join(folder.path, 'clone'), second, { recursive: true })
    }

    const upgraded = await cluster.start('upgraded')
    await upgraded.store(options).put('owner', 'new', WAIT)
    await upgraded.leave()
    expect(existsSync(second)).toBe(folders === 2)

    const reverted = await cluster.start('reverted', {}, released.startNode)
    expect(() => reverted.store(options)).toThrow('process-0')
    await reverted.close()

    const again = await cluster.start('again')
    expect(await again.store(options).get('owner', WAIT)).toBe('new')
  })

  it('fails to open a directory that version 2 is using, instead of starting another history in it', async () => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const options = { directory: folder.path }
    const upgraded = await cluster.start('upgraded')
    await upgraded.store(options).put('owner', 'new', WAIT)

    const reverted = await cluster.start('reverted', {}, released.startNode)

    expect(() => reverted.store(options)).toThrow('process-0')
    expect(existsSync(join(folder.path, 'process-2'))).toBe(false)
  })

  it("fails to open a member's directory", async () => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const upgraded = await cluster.start('member')
    const options = { directory: folder.path, members: [upgraded.name] }
    await upgraded.store(options).put('owner', 'new', WAIT)
    await upgraded.leave()

    const reverted = await cluster.start('member', {}, released.startNode)

    expect(() => reverted.store(options)).toThrow('0.log.new')
  })
})
