// A process that holds a directory lock until it exits: `node --import tsx lock-holder.ts DIRECTORY`
import { DirectoryLock, Heartbeats } from '../../../../src/engines/embedded/disk/directory-lock.ts'

const [directory = ''] = process.argv.slice(2)
const lock = DirectoryLock.take(directory, 'store', new Heartbeats())
process.stdout.write(`${lock instanceof DirectoryLock ? 'taken' : `in use by ${lock.process}`}\n`)
if (lock instanceof DirectoryLock) setInterval(() => {}, 1 << 30)
