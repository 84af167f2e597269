/** Declarative form fields, for action dialogs and filters. */
import { useId, useLayoutEffect, useState } from "preact/hooks";
import { parseCount, parseDuration, parseSize } from "./format.ts";
import { reloadAll } from "./load.tsx";
import { href, route } from "./router.ts";

/** In Base64, this fits the 2 MiB of a request. */
const FILE_BYTES_MAX = 1_500_000;

export interface Field {
  name: string;
  label: string;
  /** The value of a file field is the content of the file, in Base64. */
  type?: "text" | "password" | "textarea" | "select" | "checkbox" | "date" | "datetime-local" | "file";
  initial?: string | number | boolean | null;
  optional?: boolean;
  hint?: string;
  placeholder?: string;
  /** Choices of a select, or suggestions for a text field. */
  options?: readonly (string | readonly [value: string, label: string])[];
  /** Hides the field, and empties its value, while this returns false. */
  when?: (form: Form) => boolean;
}

const choicesOf = ({ options = [] }: Field) => options.map((each) => (typeof each === "string" ? [each, each] : each));

/** Current values of a set of fields. The numeric readers return undefined for an empty field, and throw on bad input. */
export class Form {
  constructor(
    private readonly fields: Field[],
    private readonly entered: Record<string, string>,
  ) {}

  get visibleFields(): Field[] {
    return this.fields.filter(({ when }) => when?.(this) ?? true);
  }

  get isComplete(): boolean {
    return this.visibleFields.every((field) => !isRequired(field) || this.text(field.name));
  }

  /** The value exactly as typed. */
  raw(field: Field): string {
    const initial = field.initial ?? (field.type === "select" && choicesOf(field)[0]?.[0]);
    return this.entered[field.name] ?? (initial || initial === 0 ? String(initial) : "");
  }

  /** The value, trimmed unless it is a password, a text area or a file. */
  text(name: string): string {
    const field = this.fields.find((field) => field.name === name && (field.when?.(this) ?? true));
    if (!field) return "";
    return ["password", "textarea", "file"].includes(field.type ?? "") ? this.raw(field) : this.raw(field).trim();
  }

  optional(name: string): string | undefined {
    return this.text(name) || undefined;
  }

  flag(name: string): boolean {
    return this.text(name) !== "";
  }

  /** Items separated by commas or white space. */
  list(name: string): string[] {
    return this.text(name)
      .split(/[\s,]+/)
      .filter(Boolean);
  }

  count(name: string): number | undefined {
    return this.flag(name) ? parseCount(this.text(name)) : undefined;
  }

  size(name: string): number | undefined {
    return this.flag(name) ? parseSize(this.text(name)) : undefined;
  }

  duration(name: string): number | undefined {
    return this.flag(name) ? parseDuration(this.text(name)) : undefined;
  }
}

const isRequired = ({ optional, type }: Field) => !optional && type !== "checkbox" && type !== "select";

interface FieldProps {
  field: Field;
  value: string;
  onChange: (value: string) => void;
}

/** Returns the chosen file in Base64. The browser's form validation reports a file without content. */
async function readChosenFile(input: HTMLInputElement): Promise<string> {
  const file = input.files?.[0];
  const bytes = file && file.size <= FILE_BYTES_MAX ? await file.arrayBuffer().catch(() => undefined) : undefined;
  const content = btoa(
    Array.from(new Uint8Array(bytes ?? new ArrayBuffer(0)), (byte) => String.fromCharCode(byte)).join(""),
  );
  input.setCustomValidity(file && !content ? "The file is empty, unreadable, or larger than 1.5 MB." : "");
  if (file) input.reportValidity();
  return content;
}

function Control({ id, field, value, onChange }: FieldProps & { id: string }) {
  const { type = "text", placeholder } = field;
  const identity = { id, "aria-describedby": field.hint && `${id}-hint` };
  if (type === "checkbox") {
    return (
      <input {...identity} type="checkbox" checked={value !== ""} onChange={() => onChange(value ? "" : "true")} />
    );
  }
  if (type === "file") {
    const read = (input: HTMLInputElement) => {
      onChange("");
      void readChosenFile(input).then(onChange);
    };
    return (
      <input {...identity} type="file" required={isRequired(field)} onChange={(event) => read(event.currentTarget)} />
    );
  }
  const onInput = (event: { currentTarget: { value: string } }) => onChange(event.currentTarget.value);
  const common = { ...identity, value, onInput, required: isRequired(field), spellcheck: false };
  const choices = choicesOf(field).map(([choice, label]) => (
    <option key={choice} value={choice}>
      {label}
    </option>
  ));
  if (type === "select") return <select {...common}>{choices}</select>;
  if (type === "textarea") return <textarea {...common} rows={5} placeholder={placeholder} />;
  if (type === "password")
    return <input {...common} type="password" placeholder={placeholder} autocomplete="new-password" />;
  if (type !== "text") return <input {...common} type={type as "date"} />;
  return (
    <>
      <input
        {...common}
        type="text"
        placeholder={placeholder}
        autocomplete="off"
        autocapitalize="off"
        list={field.options && `${id}-list`}
      />
      {field.options && <datalist id={`${id}-list`}>{choices}</datalist>}
    </>
  );
}

function LabelledField(props: FieldProps) {
  const id = useId();
  const { label, hint, type = "text", optional } = props.field;
  return (
    <div class={`field ${type}`}>
      <span>
        <label for={id}>{label}</label>
        {optional && type !== "checkbox" && <small class="muted optional"> optional</small>}
      </span>
      <Control id={id} {...props} />
      {hint && (
        <small id={`${id}-hint`} class="muted">
          {hint}
        </small>
      )}
    </div>
  );
}

/** Returns the values of the fields, and their controls. */
export function useForm(fields: Field[], initial: Record<string, string> = {}) {
  const [entered, setEntered] = useState(initial);
  const form = new Form(fields, entered);
  const controls = form.visibleFields.map((field) => (
    <LabelledField
      key={field.name}
      field={field}
      value={form.raw(field)}
      onChange={(value) => setEntered((old) => ({ ...old, [field.name]: value }))}
    />
  ));
  return { form, controls, entered, setEntered };
}

/** A row of optional fields whose values are the route's query. */
export function FilterBar({ fields, submit = "Search" }: { fields: Field[]; submit?: string }) {
  const { path, args, query } = route.value;
  const current = Object.fromEntries(query);
  const { form, controls, setEntered } = useForm(
    fields.map((field) => ({ ...field, optional: true })),
    current,
  );
  useLayoutEffect(() => setEntered(current), [String(query)]);
  const apply = (event: Event) => {
    event.preventDefault();
    const values = Object.fromEntries(fields.map(({ name }) => [name, form.text(name)]));
    const target = href([path, ...args], { ...current, ...values });
    if (target === location.hash) reloadAll();
    else location.hash = target;
  };
  return (
    <form class="filter-bar" onSubmit={apply}>
      {controls}
      <button type="submit">{submit}</button>
    </form>
  );
}
