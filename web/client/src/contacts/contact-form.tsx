/** Form for a new or existing contact. */

import { useSignal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import { isAddress } from "../mail/addresses.ts";
import { t } from "../texts/index.ts";
import { TypedDate } from "../ui/formats.tsx";
import { Icon, IconButton } from "../ui/icons.tsx";
import type { EntryType } from "./card.ts";
import { CardForm, type EditorProps } from "./card-form.tsx";
import {
  type FormValues,
  formValuesOf,
  type ListName,
  type Row,
  type TextName,
  withFormValues,
} from "./form-values.ts";
import { PhotoField } from "./photo-field.tsx";

const LISTS: ListName[] = ["emails", "phones", "addresses", "links"];

const ADDRESS_FIELDS = ["street", "locality", "region", "postcode", "country"] as const;

const INPUT_MODES = { emails: "email", phones: "tel", links: "url" } as const;

const emptyRow = (name: ListName): Row => ({
  id: null,
  type: name === "phones" ? "mobile" : "other",
  values: name === "addresses" ? ADDRESS_FIELDS.map(() => "") : [""],
});

function startValues({ original }: EditorProps): FormValues {
  const values = formValuesOf(original);
  for (const name of ["emails", "phones"] as const) if (values[name].length === 0) values[name] = [emptyRow(name)];
  return values;
}

export function ContactForm(props: EditorProps) {
  const { original } = props;
  const values = useSignal(startValues(props));
  const change = (part: Partial<FormValues>) => (values.value = { ...values.value, ...part });
  // An address that another program has stored does not stand in the way of other changes.
  const invalid = values.value.emails
    .map(({ id, values: [address = ""] }) => (address === original.emails?.[id ?? ""]?.address ? "" : address.trim()))
    .find((address) => address && !isAddress(address));
  const field = (name: TextName) => (
    <label>
      {t(`contact.${name}`)}
      <input
        dir="auto"
        autocomplete="off"
        value={values.value[name]}
        onInput={(event) => change({ [name]: event.currentTarget.value })}
      />
    </label>
  );
  return (
    <CardForm
      {...props}
      title={t(original.id ? "edit" : "newContact")}
      edited={withFormValues(original, values.value)}
      problem={invalid && t("invalidAddress", { address: invalid })}
    >
      <div class="field-pair">
        {field("given")}
        {field("surname")}
      </div>
      <div class="field-pair">
        {field("company")}
        {field("job")}
      </div>
      <PhotoField uri={values.value.photo} onChange={(photo) => change({ photo })} />
      {LISTS.map((name) => (
        <Rows key={name} name={name} rows={values.value[name]} onChange={(rows) => change({ [name]: rows })} />
      ))}
      <label>
        {t("contact.birthday")}
        <input
          type="date"
          max="9999-12-31"
          value={values.value.birthday}
          onInput={(event) => change({ birthday: event.currentTarget.value })}
        />
        <TypedDate value={values.value.birthday} />
      </label>
      <label>
        {t("contact.note")}
        <textarea
          dir="auto"
          rows={3}
          value={values.value.note}
          onInput={(event) => change({ note: event.currentTarget.value })}
        />
      </label>
    </CardForm>
  );
}

function Rows({ name, rows, onChange }: { name: ListName; rows: Row[]; onChange: (rows: Row[]) => void }) {
  const set = useRef<HTMLFieldSetElement>(null);
  const count = useRef(rows.length);
  const title = t(`contact.${name}`);
  // The focus moves into a new row, and from a removed row to the button that adds one.
  useLayoutEffect(() => {
    const target = rows.length > count.current ? ".rule-row:last-of-type :is(input, textarea)" : ":scope > button";
    if (rows.length !== count.current) set.current?.querySelector<HTMLElement>(target)?.focus();
    count.current = rows.length;
  }, [rows.length]);
  return (
    <fieldset ref={set}>
      <legend>{title}</legend>
      {rows.map((row, index) => (
        <RowFields
          key={index}
          name={name}
          label={`${title} ${index + 1}`}
          row={row}
          onChange={(changed) => onChange(changed ? rows.with(index, changed) : rows.toSpliced(index, 1))}
        />
      ))}
      <button
        type="button"
        class="quiet"
        aria-label={`${t("add")}: ${title}`}
        onClick={() => onChange([...rows, emptyRow(name)])}
      >
        <Icon name="plus" />
        {t("add")}
      </button>
    </fieldset>
  );
}

interface RowProps {
  name: ListName;
  label: string;
  row: Row;
  /** Receives null if the row is removed. */
  onChange: (row: Row | null) => void;
}

function RowFields({ name, label, row, onChange }: RowProps) {
  const types: EntryType[] = name === "phones" ? ["mobile", "home", "work", "fax", "other"] : ["home", "work", "other"];
  const bound = (at: number) => ({
    value: row.values[at],
    autocomplete: "off",
    onInput: ({ currentTarget }: { currentTarget: { value: string } }) =>
      onChange({ ...row, values: row.values.with(at, currentTarget.value) }),
  });
  return (
    <fieldset class="rule-row" aria-label={label}>
      <div>
        {name === "addresses" ? (
          ADDRESS_FIELDS.map((field, at) => {
            const props = { ...bound(at), "aria-label": t(`contact.${field}`), placeholder: t(`contact.${field}`) };
            return at === 0 ? (
              <textarea key={field} dir="auto" rows={2} {...props} />
            ) : (
              <input key={field} dir="auto" {...props} />
            );
          })
        ) : (
          <input class="wide" type="text" inputmode={INPUT_MODES[name]} aria-label={label} {...bound(0)} />
        )}
        <select
          aria-label={t("contact.type")}
          value={row.type}
          onChange={(event) => onChange({ ...row, type: event.currentTarget.value as EntryType })}
        >
          {types.map((type) => (
            <option key={type} value={type}>
              {t(`type.${type}`)}
            </option>
          ))}
        </select>
      </div>
      <IconButton icon="close" label={t("removeItem", { name: label })} onClick={() => onChange(null)} />
    </fieldset>
  );
}
