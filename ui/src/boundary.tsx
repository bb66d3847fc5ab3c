import { Component, type ComponentChildren } from "preact";
import { forgetReadings } from "./live.js";

interface Props {
  /** what names the part in the message, for example "This panel". */
  what?: string;
  /** around wraps the message, for a part that provides its own layout. */
  around?: (message: ComponentChildren) => ComponentChildren;
  children: ComponentChildren;
}

interface State {
  error?: string;
}

/** retryMs is the delay before a failed part is rendered again if its parent stays unchanged. */
const retryMs = 3000;

/**
 * Boundary shows a message in place of children that throw while they render. It tries again when
 * its parent renders, and periodically for children that read their own data.
 */
export class Boundary extends Component<Props, State> {
  private timer: ReturnType<typeof setTimeout> | undefined;
  private logged = "";

  override componentDidCatch(cause: unknown): void {
    const error = String(cause);
    if (error !== this.logged) console.error(cause);
    this.logged = error;
    // A remounted view starts from its cached response, which would fail before it is read again.
    forgetReadings();
    this.setState({ error });
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.setState({ error: undefined }), retryMs);
  }

  override componentDidUpdate(props: Props, state: State): void {
    if (state.error && this.state.error && props !== this.props) this.setState({ error: undefined });
  }

  override componentWillUnmount(): void {
    clearTimeout(this.timer);
  }

  override render(): ComponentChildren {
    const { what = "This part of the dashboard", around = (message) => message, children } = this.props;
    if (!this.state.error) return children;
    return around(
      <p class="pad broken">
        <b>{what} could not be displayed.</b> It is retried automatically.{" "}
        <code class="sub text">{this.state.error}</code>
      </p>,
    );
  }
}
