/** Entry point of the admin console. */
import "./styles/index.css";
import { render } from "preact";
import { Frame } from "./frame.tsx";
import { installVisibleText, session, startRouter } from "./kit/index.ts";
import { SignIn } from "./sign-in.tsx";

function Console() {
  return session.value ? <Frame identity={session.value} /> : <SignIn />;
}

installVisibleText();
startRouter();
render(<Console />, document.body.appendChild(document.createElement("div")));
