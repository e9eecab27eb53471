import type { StoreCore } from '../values/store-core.ts'
import { type BackupEntry, backupError } from './backup-entry.ts'
import { type ExportInfo, type StoreExport, startExport } from './store-export.ts'
import { type ImportHost, type ImportPlan, StoreImport } from './store-import.ts'

/** The steps of one export or import. Arguments and results are JSON values, so the caller can be on another node. */
export interface BackupSteps {
  startExport(): Promise<ExportInfo>
  /** Resolves with the next page of the export, or with an empty page at its end. */
  readPage(): Promise<readonly BackupEntry[]>
  /** See {@link StoreImport.start}. */
  startImport(plan: ImportPlan): Promise<number>
  /** See {@link StoreImport.write}. */
  writePage(entries: readonly BackupEntry[]): Promise<number>
  /** See {@link StoreImport.finish}. */
  finishImport(): Promise<void>
  /** Raises the fencing tokens for an import that runs on another node. Only the loader can do that in an embedded store. */
  raiseFence(floor: number): Promise<void>
}

/** Returns the steps for a store that is open in this process. */
export function localSteps(core: StoreCore, host: ImportHost): BackupSteps {
  let exporting: StoreExport | undefined
  let importing: StoreImport | undefined

  return {
    async startExport() {
      exporting = await startExport(core)
      return exporting.info
    },
    readPage: async () => (await started(exporting).pages.next()).value ?? [],
    async startImport(plan) {
      const starting = new StoreImport(core, host, plan)
      const position = await starting.start()
      importing = starting
      return position
    },
    writePage: (entries) => started(importing).write(entries),
    finishImport: () => started(importing).finish(),
    raiseFence: async (floor) => core.engine.raiseFence(floor),
  }
}

function started<T>(operation: T | undefined): T {
  if (operation === undefined) throw backupError('the export or import was not started')
  return operation
}
