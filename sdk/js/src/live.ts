/**
 * Live is a map for entries that come and go quickly. V8 links each outgrown table of a Map to the next
 * one, so in a long-lived Map the deleted values survive until a full garbage collection. This one
 * starts a new Map now and then, which lets the cheap young-generation collector free them.
 */
export class Live<K, V> {
  private map = new Map<K, V>();
  private deleted = 0;

  get size(): number {
    return this.map.size;
  }

  get(key: K): V | undefined {
    return this.map.get(key);
  }

  has(key: K): boolean {
    return this.map.has(key);
  }

  set(key: K, value: V): void {
    this.map.set(key, value);
  }

  delete(key: K): boolean {
    if (!this.map.delete(key)) return false;
    if (++this.deleted > 256 + 2 * this.map.size) {
      this.map = new Map(this.map);
      this.deleted = 0;
    }
    return true;
  }

  /** values returns a copy, so the map can change during a loop. */
  values(): V[] {
    return [...this.map.values()];
  }
}
