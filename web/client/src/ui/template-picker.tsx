/** Inserts a template's text and files into an open draft. Its recipients, subject and signature are left out. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import type { App } from "../app.ts";
import { MethodError } from "../jmap/connection.ts";
import type { EmailSummary, GetResponse, Id, QueryResponse } from "../jmap/types.ts";
import { foldText } from "../mail/addresses.ts";
import type { Composition } from "../mail/composition.ts";
import type { Draft } from "../mail/drafts.ts";
import { withoutSignature } from "../mail/template-signature.ts";
import { normalizeHtml } from "../outgoing/normalize.ts";
import { sentTextOfHtml } from "../outgoing/sent-text.ts";
import { compareNames, t } from "../texts/index.ts";
import { draftOf } from "./compose.ts";
import { ComposerDialog } from "./composer-dialog.tsx";
import { useApp } from "./context.ts";
import { asPlain } from "./plain-editor.tsx";
import { sendFailure } from "./sending.ts";

type Template = Pick<EmailSummary, "id" | "subject" | "preview">;

async function listTemplates({ store, connection }: App): Promise<Template[]> {
  await store.refreshMailboxes();
  if (!store.templates) return [];
  const batch = connection.batch(2);
  const filter = { inMailbox: store.templates.id };
  const query = batch.call<QueryResponse>("Email/query", { filter, limit: connection.limits.maxObjectsInGet });
  const args = { "#ids": query.at("/ids"), properties: ["subject", "preview"] };
  const { list } = await batch.call<GetResponse<Template>>("Email/get", args).result;
  return list.sort((a, b) => compareNames(a.subject ?? "", b.subject ?? ""));
}

async function loadTemplate(app: App, id: Id): Promise<Draft> {
  const [identities] = await Promise.all([app.requireIdentities(), app.store.loadFullEmails([id])]);
  const email = app.store.fullEmail(id);
  if (!email) throw new MethodError("originalGone");
  const draft = await draftOf(app, email, identities);
  return withoutSignature(
    draft,
    identities.find((identity) => identity.id === draft.identityId),
  );
}

/** Attaches the template's files, and returns its text in the format of the composition. */
function takeTemplate(composition: Composition, template: Draft): string {
  if (composition.current.text !== null) {
    const { text, attachments } = asPlain(template, sentTextOfHtml(template.html));
    composition.attachStored(attachments);
    return (template.text ?? text ?? "").replace(/^\n+|\s+$/g, "");
  }
  composition.attachStored(template.attachments.filter(({ cid }) => !cid));
  const body = normalizeHtml(template.html);
  // The quotation may have other pictures under these Content-IDs. The editor uploads them under new ones.
  for (const image of body.querySelectorAll("img")) delete image.dataset.cid;
  return body.innerHTML;
}

interface TemplatePickerProps {
  composition: Composition;
  onInsert: (content: string) => void;
  onClose: () => void;
}

export function TemplatePicker({ composition, onInsert, onClose }: TemplatePickerProps) {
  const app = useApp();
  const templates = useSignal<Template[] | null>(null);
  const typed = useSignal("");
  const failure = useSignal("");
  const isLoading = useSignal(false);
  const fail = (error: unknown) => (failure.value = sendFailure(error));
  useEffect(() => void listTemplates(app).then((list) => (templates.value = list), fail), []);
  const found = templates.value?.filter(({ subject, preview }) =>
    foldText(`${subject ?? ""} ${preview}`).includes(foldText(typed.value)),
  );

  async function pick(template: Template | undefined, dialog: HTMLDialogElement | null) {
    if (!template || isLoading.value) return;
    isLoading.value = true;
    const draft = await loadTemplate(app, template.id).finally(() => (isLoading.value = false));
    if (!dialog?.open) return;
    const content = takeTemplate(composition, draft);
    // The editor cannot take the focus behind a modal dialog.
    dialog.close();
    onInsert(content);
  }

  return (
    <ComposerDialog
      title={t("insertTemplate")}
      onClose={onClose}
      onSubmit={(form) => pick(found?.[0], form.closest("dialog")).catch(fail)}
    >
      <input
        autofocus
        dir="auto"
        aria-label={t("findTemplate")}
        placeholder={t("findTemplate")}
        onInput={(event) => (typed.value = event.currentTarget.value)}
      />
      <div class="template-list">
        {found?.map((template) => (
          <button
            key={template.id}
            type="button"
            class="quiet"
            onClick={(event) => pick(template, event.currentTarget.closest("dialog")).catch(fail)}
          >
            <strong dir="auto">{template.subject || t("noSubject")}</strong>
            <small dir="auto">{template.preview}</small>
          </button>
        ))}
      </div>
      {found?.length === 0 && (
        <p class="muted" role="status">
          {t(templates.value?.length ? "noResults" : "noTemplates")}
        </p>
      )}
      {(isLoading.value || !(found || failure.value)) && <progress aria-label={t("loadingPart")} />}
      {failure.value && (
        <p class="warning" role="alert">
          {failure.value}
        </p>
      )}
    </ComposerDialog>
  );
}
