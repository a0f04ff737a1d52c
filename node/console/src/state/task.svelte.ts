import { asApiError, type ApiError } from '../api/client';

/** The progress of something that the user started. It runs once at a time. */
export class Task {
  busy = $state(false);
  error = $state.raw<ApiError>();

  async run(work: () => Promise<unknown>) {
    if (this.busy) return;
    this.busy = true;
    this.error = undefined;
    try {
      await work();
    } catch (thrown) {
      this.error = asApiError(thrown);
    } finally {
      this.busy = false;
    }
  }
}
