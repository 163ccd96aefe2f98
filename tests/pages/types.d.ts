// The types that the JSDoc comments in src/web/console/pages name. Only scripts/lint-pages reads this file.

/** A number of 64 bits. It is a BigInt beyond 2^53. */
type Long = number | bigint;
type Maybe<T> = T | null | undefined;
type Texts = Record<string, string>;
type Action = () => unknown;

// Loading and changing

/** `lacks` has a sentence for each thing that is missing in an answer. */
type Answer<Name extends keyof Answers> = Answers[Name] & { lacks?: string[] };
interface CallOptions { signal?: AbortSignal; limitMs?: number; headers?: Texts }
/** Makes a call for a feed. */
type Read = <Name extends keyof Answers>(name: Name, body?: object) => Promise<Answer<Name>>;
/**
 * The latest answer of a further call, or undefined until it has come. `what` names its content in notices. With null,
 * the call is made in the background, seldom, and without notices.
 */
type Also = <Name extends keyof Answers>(what: string | null, name: Name, body?: object) =>
  (Answer<Name> & { receivedAt: number }) | undefined;
interface FeedOptions { pauseMs?: number; pauseMaxMs?: number; isInBackground?: boolean }
/** Sends a change that the user has confirmed. */
type Change = <Name extends keyof Changes>(name: Name, body: object) => Promise<Changes[Name]>;

// Parts of pages

type Child = Node | string | Long | false | null | undefined | Child[];
type Attributes = Record<string, Child | true | ((event: never) => unknown)>;
type Point = [time: number, value: number | null];
type KnownPoint = [time: number, value: number];
type Control = HTMLInputElement | HTMLSelectElement;
interface ChartLine { name?: string; points: Point[] }
interface Chart {
  title: string; lines: ChartLine[];
  unit?: string; format?: (value: number) => string; unitStep?: number; firstColour?: number;
}
interface Column<Row> { title: string; value?: (row: Row) => unknown; show?: (row: Row) => Child; number?: boolean }
interface TableState { find: string; sort: number; down: boolean; page: number }
interface TableOptions<Row> {
  label: string; columns: Column<Row>[]; rows: Row[];
  key?: (row: Row) => unknown; onPage?: (rows: Row[]) => unknown;
  sort?: number; down?: boolean; tools?: Child[]; empty?: string; perPage?: number;
}
interface Field {
  name: string; label: string; type?: string; value?: string | number; options?: string[] | null;
  required?: boolean; placeholder?: string; hint?: string | null; rows?: number; min?: number; step?: number;
  sample?: (values: Texts) => Promise<string>;
}
interface Question<Plan, Result> {
  title: string; text?: string; details?: Child; fields?: Field[]; submit: string; danger?: boolean;
  preview?: (values: Texts) => Plan | Promise<Plan>;
  run: (values: Texts, change: Change, plan: Plan) => Result | Promise<Result>;
  /** The note after the change. */
  done?: string | ((result: Result) => Child);
}

// Answers of the console

interface Session {
  login: boolean; passwords: boolean; tokens: boolean; signOn: string | null;
  user: string | null; groups: string[] | null; token: string | null; version: string; cluster: string | null;
}
interface ClusterEvent { id: string; time: Long; kind: string; text: string; user: string | null }
interface Why { causes: { cause: string; evidence: string[]; next: string[] }[]; history: string[] }
interface Actor {
  name: string; state: string; uptime_ms: number | null; detail: string | null; restarts: number; children: Actor[];
}

interface Broker { id: number; host: string; port: number; rack: string | null; fenced: boolean; silent: boolean }
interface Voter { replicaId: number; logEndOffset: number; lastFetchTimestamp: number }
/** With an `error` it has only the `message`. */
interface Quorum {
  error?: string; message?: string;
  leaderId: number; leaderEpoch: number; highWatermark: number; currentVoters: Voter[]; observers: Voter[];
}
interface Cluster { id: string; node: number; brokers: Broker[]; quorum: Quorum }
interface LogDir {
  path: string; error: string | null; cordoned: boolean; partitions: number; bytes: Long; usable: Long; total: Long;
}
interface BrokerDisks { id: number; dirs: LogDir[] }
interface Decision { kind: string; reason: string; detail: string }
interface Trouble { node: number; code: string; severity: string; why: string; group: string | null }
interface Health {
  state: string;
  brokers: { id: number; serves: boolean }[];
  quorum: { voters: { id: number; silent: boolean }[] } | null; lacksController: boolean;
  troubles: Trouble[]; unknown: string[];
  findings: Finding[];
}
interface Finding { topic: string; state: string; why: string; causes: { broker: number; kind: string }[] }
interface LoadPoint { age: number; bytesIn: number | null; bytesOut: number | null; disks: Record<string, number> }
interface Reassignment {
  topic: string; partition: number; leader: number | null; replicas: number[]; adding: number[]; removing: number[];
  inSync: number[] | null; sizes: Record<number, number> | null;
}
interface Tenant { prefix: string; bytes: Long; bytes_max: Long | null; partitions: Long; partitions_max: Long | null }
/** A tenant on the broker where it uses the most disk space. */
interface TenantUse extends Tenant { broker: string; isFull: boolean }
interface Quota { entity: Record<string, string | null>; values: Record<string, number> }
interface Config {
  name: string; value: string | null; documentation: string | null;
  configType: number; configSource: number; isSensitive: boolean; readOnly: boolean;
}
interface Gap { deleted: Long; uncommitted: number }
interface Counters {
  age: number; topics: Record<string, Long | null>; groups: Record<string, Record<string, Long | null>>;
  gaps: Record<string, Record<string, Gap>>;
}

interface Topic {
  name: string; internal: boolean; partitions: number; replicas: number; leaderless: number; lagging: number;
}
interface Partition {
  partition: number; leader: number; replicas: number[]; inSync: number[]; begin: Long | null; end: Long | null;
}
interface Weight { records: number; bytes: number }
interface HeavyKey extends Weight { key: Piece; partition: number; offset: Long }
/** It has an `id` for as long as the count goes on. */
interface KeyReport {
  id?: string; failure?: string; accuracy: string; headline: string; remarks: string[];
  offsets: { planned: Long; read: Long }; total: Weight; byRecords: HeavyKey[]; byBytes: HeavyKey[];
}
/** A key, a value or a header's value: its first bytes in Base64, and the number of all. */
interface Piece { data: string; size: number; schema?: Piece & { id: number; type?: string; subject?: string; error?: string } }
type PieceName = "key" | "value";
/** With an `error` it has only the partition and the offset. */
interface Message {
  error?: string; partition: number; offset: Long; timestamp: Long;
  key: Piece | null; value: Piece | null; headers: [string, Piece | null][]; headerCount: number;
  formats: Record<PieceName, string | null>; masked: boolean; transaction: string | null;
  decoded?: Record<PieceName, { data: unknown } | null>;
}
/** The list that has a record. `sent` takes a dialog that may add one. */
interface RecordList { topic: string; as: string; opened: Set<string>; sent(sending: Promise<boolean>): Promise<void> }
interface Edges { before?: Record<string, Long>; after?: Record<string, Long> }

interface Named { name: string; value: string | null }
interface Conditions {
  partitions: number[]; since: number | null; until: number | null; key: string | null; texts: string[]; within: string;
  fields: Named[]; keyFields: Named[]; headers: Named[]; ignoreCase: boolean;
}
interface ReplayOrder { source: string; destination: string; conditions: Conditions; again: string; mode: "preview" | "send" }
interface ReplaySample { partition: number; offset: Long; timestamp: Long; key: string | null; value: string | null }

interface LetterOrder { queue: string; filter: object; mode: "preview" | "send" }
interface LetterSpan { next: Long; end: Long }
interface LetterSample {
  origin: string; timestamp: Long; group: string; reason: string; key: string | null; value: string | null; outcome: string;
  decoded?: Partial<Record<PieceName, Pick<Piece, "schema">>> | null;
}
interface LetterReport {
  outcomes: Record<string, number>; topics: Record<string, number>; withoutHeaders: number; foreign: number;
  refusal: string | null; samples: LetterSample[];
}

interface SchemaSettings { level?: string; mode?: string }
interface SchemaVersion { version: number; id: number; type: string; time: Long | null; deleted: boolean }
interface Subject { subject: string; version: number; id: number; type: string }
interface SchemaOwner { subject: string; version: number }
interface OfferedSchema extends SchemaOwner { id?: number; type?: string; error?: string }
interface MaskedVersion extends SchemaOwner { id: number; part: string; tag: string; fields: string[]; ambiguous: string[]; emptied: string[] }
interface SchemaReference extends SchemaOwner { name: string }

interface Group { group: string; state: string; type: string; coordinator: number }
interface Member { id: string; client: string; host: string; partitions: Record<string, number[]> }
interface GroupOffset {
  topic: string; partition: number; committed: Long | null; end: Long | null; lag: Long | null; deleted: Long | null;
  member: string | null;
}
interface ResetPlan { plan: string; skipped: Long; offsets: { topic: string; partition: number; old: Long | null; new: Long }[] }

interface Acl {
  permission: string; principal: string; host: string; operation: string;
  resourceType: string; patternType: string; name: string;
  /** The role that the ACL gives or withholds. */
  role: string | null;
  /** Why it can never match. */
  void: string | null;
}
interface Preset { name: string; isForAll: boolean; grants: { resourceType: string; operations: string[] }[] }
type PrincipalKind = "Role" | "Group";
interface PrincipalRow { principal: string; assigned: Acl[]; acls: number }
interface Verdict { operation: string; isAllowed: boolean; hasAcl: boolean; reason: string; through: string | null }
interface ResourceVerdicts { resourceType: string; patternType: string; name: string; decisions: Verdict[] }
interface Credentials { user: string; mechanism: string }
interface Client {
  user: string; clientId: string; software: string; address: string; connections: number; isOwn: boolean;
  requestsPerSecond: number; bytesInPerSecond: number; bytesOutPerSecond: number; threadPercent: number;
  throttledMsPerSecond: number; lastWrite: Long | null; lastRead: Long | null;
}
interface TopicUse {
  name: string; bytes: Long | null; groups: { name: string | null; members: number }[];
  lastWrite: Long | null; lastRead: Long | null; knownSince: Long | null; unusedSince: Long | null;
}
interface Transaction {
  topic: string; partition: number; producerId: Long; transactionalId: string | null;
  startOffset: Long; lastTimestamp: Long; hangs: boolean; isLong: boolean; ageMs: Long | null;
}

interface MirrorPartition {
  partition: number; state: string; leader: number | null; problem: string | null;
  sourceEnd: Long | null; end: Long | null; lag: Long | null; lagMs: Long | null; stoppedAt: Long;
}
interface MirrorTopic { topic: string; phase: string; writers: string; inOrder: boolean; partitions: MirrorPartition[] }
type MirrorRow = MirrorPartition & Pick<MirrorTopic, "topic" | "inOrder">;
interface SyncRound { part: string; at: Long; seen: number; copied: number; skipped: number; problem: string | null }
/** With an `error` it has no parts. */
interface MirrorSync { error?: string; parts: SyncRound[] }
interface Mirror { name: string; source: string; copier: MirrorSync; topics: MirrorTopic[] }

/** The answer of each call, as far as the pages read it. Keep it in step with src/web/console/routes.rs by hand. */
interface Answers {
  "session": Session;
  "sign-on": { url: string; attempt: string };
  "login": Session;
  "logout": { provider?: string | null };
  "pulse": { troubles: string[] };
  "cluster": Cluster;
  "health": Health;
  "disks": { brokers: BrokerDisks[]; topics: Record<string, Long> };
  "load": { points: LoadPoint[] };
  "reassignments": { reassignments: Reassignment[]; count: number };
  "tenants": { brokers: Record<string, Tenant[]> };
  "quotas": { quotas: Quota[] };
  "dead-letter-queues": { queues: string[]; prefix: string };
  "dead-letter-spans": { spans: LetterSpan[] };
  "dead-letter-step": { report: LetterReport; ready: Record<string, string[]>; span: LetterSpan; failure: string | null };
  "healer": { lines: Decision[] };
  "actors": { node: number; tree: Actor };
  "topics": { topics: Topic[] };
  "topic-details": { rows: Record<string, { records: Long | null; settings: Texts | null }> };
  "group-details": { rows: Record<string, { members: number | null }> };
  "undo-window": { windowMs: Long | null };
  "message-sample": { text: string };
  "topic": { name: string; id: string; partitions: Partition[] };
  "partition-sizes": { sizes: Record<string, Long> };
  "keys": KeyReport;
  "keys-step": KeyReport;
  "keys-stop": object;
  "amounts": { values: Texts };
  "configs": { configs: Config[] };
  "messages": Edges & { records: Message[]; unfinished: number[]; over: boolean; skipped?: string | null; hints: string[] };
  "replay-plan": { plan: { notes: string[] }; left: Long };
  "replay-steps": Answers["replay-plan"] & {
    report: { ready: number; copied: number; samples: ReplaySample[] };
    copiedBefore: number; notes: string[]; isWaiting: boolean; failure: string | null;
  };
  "message": Message;
  "message-schemas": Record<PieceName, OfferedSchema[]>;
  "schemas": SchemaSettings & { subjects: Subject[] | null };
  "subject": SchemaSettings & { versions: SchemaVersion[] };
  "schema": {
    text: string; references: SchemaReference[]; metadata: object | null; rules: object | null; lines: string[];
  };
  masks: { tags: string[] | null; versions: MaskedVersion[]; problems: string[] };
  "schema-owners": { versions: SchemaOwner[] };
  "schema-check": { compatible: boolean; reasons: string[]; lines: string[] | null };
  "groups": { groups: Group[] };
  "group": Group & { assignor: string | null; members: Member[]; offsets: GroupOffset[] };
  "group-why": Why;
  "events": { events: ClusterEvent[]; gaps: string[] };
  "group-reset": ResetPlan;
  "counters": Counters;
  "history": { points: [age: number, value: Long | null][] };
  "acls": { acls: Acl[] | null; policy?: boolean; hasGroups: boolean; presets: Preset[] };
  "permissions": {
    principal: string; groups: string[]; hasUnknownGroups: boolean; refusal: string | null;
    roles: { role: string; through: string }[]; hosts: string[]; isSuperUser: boolean; allowsEveryone: boolean;
    resources: ResourceVerdicts[]; isCut: boolean;
  };
  "users": { users: { user: string; mechanisms: string[] }[] };
  "tables": { tables: IcebergTable[] };
  "captures": { captures: Capture[] };
  "topic-usage": { now: Long | null; topics: TopicUse[]; missing: string[] };
  "clients": { clients: Client[]; since: Long };
  "transactions": { open: Transaction[]; unchecked: number };
  "acts": { acts: Act[]; notes: string[]; windowMs: number };
  "act-undo": { plan: UndoPlan; done: boolean };
  "mirrors": { mirrors: Mirror[]; notes: string[] };
}

/** The answers of the calls that change something. Only a `Change` can send them. */
interface Changes {
  "quota-alter": unknown;
  "topic-create": unknown;
  "topic-delete": unknown;
  "topic-extend": unknown;
  "topic-empty": unknown;
  "configs-alter": unknown;
  "message-send": { partition: number; offset: Long };
  "message-send-again": Changes["message-send"];
  "schema-register": { id: number; version: number | null };
  "schema-delete": unknown;
  "schema-configure": unknown;
  "group-delete": unknown;
  "acl-create": unknown;
  "acl-delete": unknown;
  "acl-preset": unknown;
  "user-set": unknown;
  "user-delete": unknown;
  "transaction-abort": unknown;
  "transaction-end": unknown;
  "mirror-change": unknown;
  "group-commit": unknown;
  "dead-letter-step": Answers["dead-letter-step"];
  "replay-steps": Answers["replay-steps"];
  "act-undo": Answers["act-undo"];
}

interface Act {
  id: string;
  time: number;
  who: string;
  what: string;
  remark: string | null;
  hasRecords: boolean;
}

interface UndoPlan {
  steps: string[];
  warnings: string[];
}

interface Capture {
  name: string;
  broker: number | null;
  settings: Record<string, string>;
  report: { phase: string; tables: number; unreadTables: number; keptBytes: Long | null } | null;
  lagMs: Long | null;
  problems: { severity: string; text: string }[];
}

interface IcebergTable {
  name: string;
  topic: string;
  mode: string;
  broker: number | null;
  entry: { folder: string } | null;
  writer: { rows: Long | null; lag: Long | null; rejected: { total: Long }; missed: { total: Long } } | null;
  problems: { severity: string; text: string }[];
}
