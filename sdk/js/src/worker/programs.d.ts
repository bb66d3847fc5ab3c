// The programs of the worker's threads, which src/build.mjs bundles from thread.ts and room.ts. They
// are text instead of files, so that they survive when an application is bundled into one file.

export declare const connection: string;
export declare const room: string;
