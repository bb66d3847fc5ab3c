"""The agent of refund_agent.py as a LangGraph graph, whose checkpoints are cursors of the job.

python -m fairlane worker refund_graph    # also needs langgraph
"""

# pyright: basic
import operator
import threading
from collections.abc import Sequence
from datetime import timedelta
from typing import Annotated, Any, TypedDict

from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import END, START, StateGraph
from langgraph.types import Command, interrupt
from refund_agent import LookUp, Refund, as_param, ask, look_up, pay

from fairlane import Run, task


class CursorSaver(InMemorySaver):
    """Logs each change of the in-memory checkpointer as a cursor, and applies that log in the next attempt.

    Each checkpoint has the whole conversation, so give the client a store if conversations are long.
    """

    def __init__(self, run: Run) -> None:
        super().__init__()
        self.run = run
        self.length = 0
        self.lock = threading.Lock()  # LangGraph saves from several threads, and the log must have no gap
        while entry := run.load(f"graph:{self.length}", type=bytes):
            self.apply(*self.serde.loads_typed(("msgpack", entry)))

    def apply(self, method: str, args: Sequence[Any]) -> Any:
        self.length += 1
        return super().put(*args) if method == "put" else super().put_writes(*args)

    def log(self, method: str, config: Any, *rest: Any) -> Any:
        address = {key: config["configurable"].get(key) for key in ("thread_id", "checkpoint_ns", "checkpoint_id")}
        args = [{"configurable": address}, *rest]
        with self.lock:
            self.run.save(f"graph:{self.length}", self.serde.dumps_typed([method, args])[1])
            return self.apply(method, args)

    def put(self, config: Any, checkpoint: Any, metadata: Any, new_versions: Any) -> Any:
        return self.log("put", config, checkpoint, metadata, new_versions)

    def put_writes(self, config: Any, writes: Sequence[Any], task_id: str, task_path: str = "") -> None:
        self.log("put_writes", config, list(writes), task_id, task_path)


class State(TypedDict):
    messages: Annotated[list[Any], operator.add]
    calls: list[Any]  # of tools, which have no result yet


def build(run: Run) -> Any:
    def model(state: State) -> State:
        message: Any = as_param(ask(run, state["messages"]))
        for call in message["tool_calls"]:
            if call["function"]["name"] == "refund":
                amount = Refund.model_validate_json(call["function"]["arguments"]).amount
                # A finished node does not run again, so only the output of its steps stays.
                run.step(f"show:{call['id']}", run.write, f"[Approve a refund of {amount}?] ")
        return {"messages": [message], "calls": message["tool_calls"]}

    def tool(state: State) -> State:
        call, *others = state["calls"]
        name, arguments = call["id"], call["function"]["arguments"]
        if call["function"]["name"] == "look_up":
            result = run.step(name, look_up, LookUp.model_validate_json(arguments).order)
        elif interrupt(f"approve:{name}"):
            result = run.step(name, pay, Refund.model_validate_json(arguments), run.step_key(name))
        else:
            result = "rejected"
        return {"messages": [{"role": "tool", "tool_call_id": name, "content": result}], "calls": others}

    graph = StateGraph(State).add_node(model).add_node(tool).add_edge(START, "model")
    graph.add_conditional_edges("model", lambda state: "tool" if state["calls"] else END)
    graph.add_conditional_edges("tool", lambda state: "tool" if state["calls"] else "model")
    return graph.compile(checkpointer=CursorSaver(run))


@task("support")
def support(request: str, run: Run) -> str:
    graph, config = build(run), {"configurable": {"thread_id": "job"}}
    first = None if graph.checkpointer.get_tuple(config) else {"messages": [{"role": "user", "content": request}]}
    state = graph.invoke(first, config, durability="sync")
    while questions := state.get("__interrupt__"):
        approved = run.wait_for_signal(questions[0].value, timedelta(days=2), type=bool)
        state = graph.invoke(Command(resume={questions[0].id: approved}), config, durability="sync")
    return state["messages"][-1]["content"]
