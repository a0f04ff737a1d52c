import type { Setting } from './fields';

/** The server's rules, in `node/machine/src/workflows/settings.rs`. */
const REFUSED_BY_WORKFLOWS = ['ttl', 'priorities', 'on-full', 'retain', 'on-exhausted', 'auto-ack', 'on-lag', 'filter'];

/** The settings of an existing queue, which cannot become a workflow or stop being one. */
export const supported = (fields: readonly Setting[], isWorkflow: boolean): Setting[] =>
  fields
    .filter((it) => !isWorkflow || !REFUSED_BY_WORKFLOWS.includes(it.option))
    .map((it) => (it.name === 'workflow' ? { ...it, fixed: true } : it));
