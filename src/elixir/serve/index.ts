export { type ServedModules, serveModules } from './serve-modules.ts'
