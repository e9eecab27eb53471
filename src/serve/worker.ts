/** The program that `Tsunagi.JS` starts. Its argument is the folder of the modules. */
import { serveModules } from './serve-modules.ts'

const [, , folder = '.'] = process.argv
// Exit explicitly, because the functions may have left timers or connections open.
void serveModules(folder).then(() => process.exit())
