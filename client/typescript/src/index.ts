/// <reference lib="esnext.disposable" preserve="true" />
// The public API. It is CommonJS, which Node.js also imports by name, so there is one copy of each class.

export { Client, type ClientOptions } from './client';
export { bytes, type Codec, json, text } from './codec';
export type { BatchOptions, Consumer, ConsumerOptions } from './consumer';
export type { Delivery, ExtendOptions } from './delivery';
export * from './errors';
export type { Job } from './job';
export type { Kv, KvEntry, ReadOptions, WaitOptions } from './kv';
export type { LogMessage, LogOptions } from './log';
export type { Message, MessageOptions, StoredMessage } from './message';
export type {
  BatchHandler,
  BatchMiddleware,
  Handler,
  HandlerResult,
  Middleware,
  ResultHandler,
} from './middleware';
export { Park, Retry, type RetryOptions, Snooze } from './outcome';
export type { ParkedMessage, ParkedOptions, Selector } from './parked';
export { partitionOf } from './partitions';
export { inbox, outbox, type OutboxOptions, type PostgresConnection } from './postgres';
export { PublishError } from './producer';
export type {
  Producer,
  ProducerCloseOptions,
  ProducerOptions,
  Publisher,
  PublishManyOptions,
  PublishOptions,
} from './producer';
export type { Queue, RepartitionOptions, RequestOptions, StandardJsonSchema } from './queue';
export type { Receipt } from './receipt';
export type { Schedule, ScheduleOptions, Schedules } from './schedules';
export type {
  Changes,
  CreateQueueOptions,
  Filter,
  Forward,
  QueueChanges,
  QueueSettings,
  Retain,
  Start,
  SubscriptionSettings,
} from './settings';
export type { MessageFailure, MessageStatus, StatusOptions } from './status';
export type {
  CreateSubscriptionOptions,
  DiscardOptions,
  Redriven,
  RedriveOptions,
  Stats,
  Subscription,
} from './subscription';
export type {
  CancelOptions,
  CodecOptions,
  Committed,
  StepOutcome,
  LengthOptions,
  PutOptions,
  RouteOptions,
  TakeParkedOptions,
  Transaction,
} from './transaction';
export type { CallOptions } from './waiting';
export type { BatchWorkerOptions, Worker, WorkerOptions } from './worker';
export { Cancelled, EventTimeout, Fail, StepFailed } from './workflow/failures';
export type { Operation } from './workflow/operation';
export type {
  Mismatch,
  RunDetails,
  RunId,
  RunInfo,
  RunState,
  Started,
  TimelineEntry,
} from './workflow/results';
export type { EventOptions, Recorded, Run } from './workflow/run';
export type { SignalOptions } from './workflow/signals';
export { currentStep, type Step } from './workflow/step';
export type { LocalStepOptions, QueueStepOptions, Undo } from './workflow/steps';
export type {
  CancelRunOptions,
  CreateWorkflowOptions,
  ResultOptions,
  ResumeOptions,
  RunsOptions,
  StartOptions,
  Workflow,
  WorkflowOptions,
  WorkflowWorkerOptions,
} from './workflow/workflow';
