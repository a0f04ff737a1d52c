import type { Cluster } from '../api/types';

let status = $state.raw<Cluster>();
let now = $state(Date.now());
let offset = Date.now() - performance.now();

setInterval(() => {
  if (!document.hidden) now = performance.now() + offset;
}, 1000);

export const cluster = {
  get status() {
    return status;
  },
  /** The cluster's time, which does not depend on the browser's clock. */
  get now() {
    return now;
  },
  observe(next: Cluster) {
    status = next;
    now = Date.parse(next.now);
    offset = Date.parse(next.now) - performance.now();
  },
};
