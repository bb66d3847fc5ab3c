import { type ComponentChildren, createContext, render, type VNode } from "preact";
import { useContext, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { FairlaneError } from "./api.js";
import { Boundary } from "./boundary.js";
import { type Field, FieldError, formatField, labelOf, type Texts } from "./fields.js";
import "./form.css";
import { payloadField, payloadFormats } from "./payload.js";

// Dialogs with inputs.

/** openForm shows a Form in a modal dialog. Live updates of the page do not affect it. */
export function openForm(form: VNode): void {
  const dialog = document.body.appendChild(document.createElement("dialog")),
    close = (): void => dialog.close();
  dialog.className = "editor";
  dialog.setAttribute("aria-labelledby", "editor-title");
  addEventListener("popstate", close);
  dialog.addEventListener("close", () => {
    removeEventListener("popstate", close);
    render(null, dialog);
    dialog.remove();
  });
  render(<Boundary what="This dialog">{form}</Boundary>, dialog);
  dialog.showModal();
}

interface FormState {
  original: object;
  edits: Texts;
  edit: (name: string, text: string) => void;
  /** invalid is the name of the field that the error is about. */
  invalid?: string;
}

const FormContext = createContext<FormState | undefined>(undefined);
export const useForm = (): FormState => useContext(FormContext)!;

/** inputOf finds the input that an error of the form or of the server is about. */
function inputOf(form: HTMLFormElement, error: unknown): HTMLInputElement | undefined {
  const inputs = [...form.querySelectorAll<HTMLInputElement>("[data-path]")];
  if (error instanceof FieldError) return inputs.find((input) => input.name === error.field);
  const path = `.${(error as FairlaneError).metadata?.["field"]}`.replaceAll("_", "");
  return inputs.find((input) => path.endsWith("." + input.dataset["path"]!.toLowerCase()));
}

/** Form closes its dialog when submit succeeds. Otherwise it shows the error and keeps the input. */
export function Form(p: {
  title: string;
  /** confirm labels the submit button. Without it, the form can only be closed. */
  confirm?: string;
  /** dismiss labels the button that closes the dialog. */
  dismiss?: string;
  wide?: boolean;
  /** original is the message that supplies the values of fields that were not edited. */
  original?: object;
  initialEdits?: Texts;
  submit: (edits: Texts) => Promise<unknown>;
  children: ComponentChildren;
}) {
  const [edits, setEdits] = useState(p.initialEdits ?? {}),
    [error, setError] = useState<{ message: string; input?: HTMLInputElement }>(),
    [busy, setBusy] = useState(false),
    form = useRef<HTMLFormElement>(null);
  const close = (): void => form.current?.closest("dialog")?.close();
  const edit = (name: string, text: string): void => {
    setEdits((old) => ({ ...old, [name]: text }));
    if (!error?.input || name === error.input.name) setError(undefined);
  };
  // The inputs of a bulk change appear only after its jobs are counted.
  useLayoutEffect(() => form.current?.querySelector<HTMLElement>("[data-path]")?.focus(), [p.confirm]);
  useLayoutEffect(() => {
    error?.input?.closest("details")?.setAttribute("open", "");
    error?.input?.focus();
  }, [error]);
  const submit = async (): Promise<void> => {
    setBusy(true);
    setError(undefined);
    try {
      await p.submit(edits);
      close();
    } catch (cause) {
      if (form.current) setError({ message: (cause as Error).message, input: inputOf(form.current, cause) });
    } finally {
      setBusy(false);
    }
  };
  return (
    <form
      ref={form}
      class={p.wide ? "editor-wide" : undefined}
      onInvalidCapture={(event) => (event.target as Element).closest("details")?.setAttribute("open", "")}
      onSubmit={(event) => {
        event.preventDefault();
        if (p.confirm && !busy) void submit();
      }}
    >
      <h2 id="editor-title">{p.title}</h2>
      <div class="editor-body">
        <FormContext.Provider
          value={{ original: p.original ?? {}, edits, edit, invalid: error?.input?.name }}
        >
          {p.children}
        </FormContext.Provider>
      </div>
      <div class="editor-buttons row end">
        {error && (
          <p class="failed" role="alert">
            {error.message}
          </p>
        )}
        <button type="button" onClick={close}>
          {p.dismiss ?? (p.confirm && !busy ? "Go back" : "Close")}
        </button>
        {p.confirm && (
          <button class={busy ? "btn" : "btn go"} aria-disabled={busy || undefined}>
            {p.confirm}
          </button>
        )}
      </div>
    </form>
  );
}

/** Notice is a dialog that can only be closed. */
export const Notice = (p: { title: string; children: ComponentChildren }) => (
  <Form title={p.title} submit={() => Promise.resolve()}>
    {p.children}
  </Form>
);

const syntax: Partial<Record<Field["unit"], string>> = {
  labels: "One name=value per line.",
  amounts: "One name=count per line.",
  list: "One per line.",
  ids: "Job IDs, separated by commas or spaces.",
  time: "In your browser's time zone.",
};

/** maxLineBytes is the longest text that gets a single-line input. */
const maxLineBytes = 256;

/** Input is one field of a Form. fallback describes the value that applies while it is empty. */
export function Input({ field, fallback, rows }: { field: Field; fallback?: string; rows?: number }) {
  const { original, edits, edit, invalid } = useForm(),
    { name, unit } = field,
    id = `field-${name}`;
  const value = edits[name] ?? formatField(field, original),
    placeholder = fallback ?? (field.inherited ? "inherited" : field.default);
  const common = {
    id,
    name,
    required: field.required,
    "data-path": field.path.join("."),
    "aria-describedby": `${id}-help`,
    "aria-invalid": invalid === name,
  };
  const bound = {
    ...common,
    value,
    onInput: (event: { currentTarget: { value: string } }) => edit(name, event.currentTarget.value),
  };
  const control = (): VNode => {
    if (unit === "bool")
      return (
        <input
          {...common}
          type="checkbox"
          checked={!!value}
          onChange={() => edit(name, value ? "" : "true")}
        />
      );
    if (unit === "word")
      return (
        <select {...bound}>
          <option value="">{field.default ? `default (${field.default})` : placeholder}</option>
          {field.words!.map((word) => (
            <option key={word} value={word}>
              {word}
            </option>
          ))}
        </select>
      );
    if (unit === "time") return <input {...bound} type="datetime-local" step={1} />;
    if (rows || unit in syntax || (unit === "text" && (field.max ?? 0) > maxLineBytes))
      return <textarea {...bound} rows={rows ?? 2} spellcheck={false} autocapitalize="off" />;
    return (
      <input
        {...bound}
        placeholder={placeholder}
        autocomplete="off"
        spellcheck={false}
        autocapitalize="off"
      />
    );
  };
  return (
    <div class="field">
      <label for={id}>{labelOf(name)}</label>
      {control()}
      <p id={`${id}-help`} class="small dim">
        {field.help} {syntax[unit]}
      </p>
    </div>
  );
}

export const Inputs = (p: { fields: Field[]; fallback?: (field: Field) => string | undefined }) => (
  <div class="fields">
    {p.fields.map((field) => (
      <Input key={field.name} field={field} fallback={p.fallback?.(field)} />
    ))}
  </div>
);

/** Section is a part of a form that can be collapsed. */
export const Section = (p: { title: string; open?: boolean; children: ComponentChildren }) => (
  <details open={p.open}>
    <summary>{p.title}</summary>
    {p.children}
  </details>
);

/** PayloadInput edits a payload. Its Form needs payloadTexts as its initialEdits. */
export function PayloadInput({ rows = 4 }: { rows?: number }) {
  const { edits, edit } = useForm();
  return (
    <div class="payload-field">
      <Input field={payloadField} rows={rows} />
      <select
        class="small"
        aria-label="Payload format"
        value={edits["format"]}
        onInput={(event) => edit("format", event.currentTarget.value)}
      >
        {Object.entries(payloadFormats).map(([format, label]) => (
          <option key={format} value={format}>
            {label}
          </option>
        ))}
      </select>
    </div>
  );
}
