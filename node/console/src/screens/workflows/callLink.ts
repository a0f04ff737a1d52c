import { runLink, statusLink } from '../../state/links';

/** Leads to a child's run, or to the status of a step's message. */
export const callLink = (queue: string, id: string, isChild?: boolean) =>
  isChild ? runLink({ workflow: queue, id }) : statusLink({ queue, sub: 'default' }, id);
