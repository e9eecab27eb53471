/** The program that `Tsunagi.JS` starts. Its argument is the folder of the modules. */
import { ModuleFolder } from './module-folder.ts'
import { serve } from './serve-modules.ts'

const [, , folder = '.'] = process.argv
// `NodeJS.Supervisor` sets this variable.
const scope = process.env.TSUNAGI_RESOLVE === 'nodejs' ? 'nodejs' : 'folder'
// Exit explicitly, because the functions may have left timers or connections open.
void serve(new ModuleFolder(folder, scope)).then(() => process.exit())
